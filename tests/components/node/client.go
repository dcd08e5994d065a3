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
// user has separate connections and sends small requests continuously.
//
// podArg holds an optional argument. With "", the first user also runs a pod informer. With a pod's name, that user runs the informer and
// follows the pod's log.
//
// client prints a line when a watch starts, when a request fails, and when the log ends or stalls. Before it returns, it waits for
// in-flight requests, because they may still fail.
func client(kubeconfig, userCount string, podArg []string) {
	count, err := strconv.Atoi(userCount)
	exitOnError(err)
	var workers sync.WaitGroup
	workerCtx, stopWorkers := context.WithCancel(context.Background())
	for user := range count {
		config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
		exitOnError(err)
		config.Proxy = func(*http.Request) (*url.URL, error) { return nil, nil } // stops client-go from sharing connections
		config.Wrap(func(next http.RoundTripper) http.RoundTripper { return watchLogger{next} })
		clients := kubernetes.NewForConfigOrDie(config)
		if user == 0 && len(podArg) > 0 {
			factory := informers.NewSharedInformerFactoryWithOptions(clients, 0, informers.WithNamespace("default"))
			factory.Core().V1().Pods().Informer()
			factory.Start(nil)
			factory.WaitForCacheSync(nil)
			if podArg[0] != "" {
				go followLog(clients, podArg[0])
			}
		}
		workers.Go(func() { sendRequests(workerCtx, clients) })
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	exitOnError(err)
	stopWorkers()
	workers.Wait()
}

// watchLogger is a RoundTripper that prints a line for each watch request.
type watchLogger struct{ next http.RoundTripper }

func (w watchLogger) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Query().Get("watch") == "true" {
		fmt.Println("watch")
	}
	return w.next.RoundTrip(request)
}

// stallTimeout is how long a response or a line of the log may take. Keep it below 45 s. After that time client-go drops a dead
// connection and repeats the GET, which would hide the failure.
const stallTimeout = 30 * time.Second

// timerResetter is a writer that discards its input and resets the timer on each write.
type timerResetter struct{ timer *time.Timer }

func (r timerResetter) Write(data []byte) (int, error) {
	r.timer.Reset(stallTimeout)
	return len(data), nil
}

func followLog(clients kubernetes.Interface, pod string) {
	timer := time.AfterFunc(stallTimeout, func() { fmt.Println("the log has stalled") })
	defer timer.Stop()
	log, err := clients.CoreV1().Pods("default").GetLogs(pod, &core.PodLogOptions{Follow: true}).Stream(context.Background())
	exitOnError(err)
	_, err = io.Copy(timerResetter{timer}, log)
	fmt.Println("the log ended:", err)
}

// sendRequests alternates between GET and POST requests, because client-go retries only some methods after a broken connection.
func sendRequests(workerCtx context.Context, clients kubernetes.Interface) {
	for start := time.Now(); workerCtx.Err() == nil; {
		ctx, cancel := context.WithTimeout(context.Background(), stallTimeout)
		_, err := clients.CoreV1().Pods("default").List(ctx, meta.ListOptions{Limit: 1})
		if err == nil {
			review := &authentication.SelfSubjectReview{}
			_, err = clients.AuthenticationV1().SelfSubjectReviews().Create(ctx, review, meta.CreateOptions{})
		}
		cancel()
		if err != nil {
			fmt.Printf("a request failed %.0f s after the start: %v\n", time.Since(start).Seconds(), err)
		}
		time.Sleep(200 * time.Millisecond)
	}
}
