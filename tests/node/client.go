//go:build !demo

package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"sync"
	"time"

	authentication "k8s.io/api/authentication/v1"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
)

func init() {
	programs["client"] = func() int { client(os.Args[1], os.Args[2], os.Args[3:]); return 0 }
}

// client uses client-go as k9s, IDEs and controllers do, until its standard input is closed. It simulates the given number of users. Each
// user has separate connections and sends small requests continuously. If pods has an element, the first user also runs a pod informer
// and, unless that element is empty, follows the log of the pod that it names. client prints a line when a watch starts, when a request
// fails, and when the log ends or stalls. Before it returns, it waits for in-flight requests, because they may still fail.
func client(kubeconfig, users string, pods []string) {
	count, err := strconv.Atoi(users)
	check(err)
	var working sync.WaitGroup
	input, end := context.WithCancel(context.Background())
	for user := range count {
		config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
		check(err)
		config.Proxy = func(*http.Request) (*url.URL, error) { return nil, nil } // stops client-go from sharing connections
		config.Wrap(func(next http.RoundTripper) http.RoundTripper { return watches{next} })
		clients := kubernetes.NewForConfigOrDie(config)
		if user == 0 && len(pods) > 0 {
			all := informers.NewSharedInformerFactoryWithOptions(clients, 0, informers.WithNamespace("default"))
			all.Core().V1().Pods().Informer()
			all.Start(nil)
			all.WaitForCacheSync(nil)
			if pods[0] != "" {
				go follow(clients, pods[0])
			}
		}
		working.Go(func() { work(input, clients) })
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
	end()
	working.Wait()
}

type watches struct{ next http.RoundTripper }

func (w watches) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Query().Get("watch") == "true" {
		fmt.Println("watch")
	}
	return w.next.RoundTrip(request)
}

// silence is how long a response or a line of the log may take. Keep it below 45 s. After that time client-go drops a dead connection
// and repeats the GET, which would hide the failure.
const silence = 30 * time.Second

// heard is a writer that discards its input and resets the timer on each write.
type heard struct{ alarm *time.Timer }

func (h heard) Write(piece []byte) (int, error) {
	h.alarm.Reset(silence)
	return len(piece), nil
}

func follow(clients kubernetes.Interface, pod string) {
	alarm := time.AfterFunc(silence, func() { fmt.Println("the log is silent") })
	defer alarm.Stop()
	log, err := clients.CoreV1().Pods("default").GetLogs(pod, &core.PodLogOptions{Follow: true}).Stream(context.Background())
	check(err)
	_, err = io.Copy(heard{alarm}, log)
	fmt.Println("the log ended:", err)
}

// work alternates between GET and POST requests, because client-go retries only some methods after a broken connection.
func work(input context.Context, clients kubernetes.Interface) {
	for began := time.Now(); input.Err() == nil; {
		ctx, stop := context.WithTimeout(context.Background(), silence)
		_, err := clients.CoreV1().Pods("default").List(ctx, meta.ListOptions{Limit: 1})
		if err == nil {
			review := &authentication.SelfSubjectReview{}
			_, err = clients.AuthenticationV1().SelfSubjectReviews().Create(ctx, review, meta.CreateOptions{})
		}
		stop()
		if err != nil {
			fmt.Printf("failed in second %.0f: %v\n", time.Since(began).Seconds(), err)
		}
		time.Sleep(200 * time.Millisecond)
	}
}
