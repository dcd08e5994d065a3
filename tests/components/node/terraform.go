//go:build !demo

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"

	authentication "k8s.io/api/authentication/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"
)

func init() {
	programs["terraform"] = func() int { terraform(os.Args[1]); return 0 }
}

// terraform configures client-go as Terraform's Kubernetes provider does, and prints the authenticated username. The file contains the
// provider's settings as JSON. It stands in for the real provider, which Go cannot fetch: the provider's module path lacks the /v2 suffix
// that version 2 requires.
func terraform(file string) {
	var provider struct {
		Host string `json:"host"`
		CA   string `json:"cluster_ca_certificate"`
		Exec struct {
			APIVersion string            `json:"api_version"`
			Command    string            `json:"command"`
			Args       []string          `json:"args"`
			Env        map[string]string `json:"env"`
		} `json:"exec"`
	}
	text, err := os.ReadFile(file)
	exitOnError(err)
	exitOnError(json.Unmarshal(text, &provider))
	exec := &api.ExecConfig{
		APIVersion:      provider.Exec.APIVersion,
		Command:         provider.Exec.Command,
		Args:            provider.Exec.Args,
		InteractiveMode: api.IfAvailableExecInteractiveMode,
	}
	for name, value := range provider.Exec.Env {
		exec.Env = append(exec.Env, api.ExecEnvVar{Name: name, Value: value})
	}
	settings := &clientcmd.ConfigOverrides{
		ClusterInfo: api.Cluster{Server: provider.Host, CertificateAuthorityData: []byte(provider.CA)},
		AuthInfo:    api.AuthInfo{Exec: exec},
	}
	config, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(&clientcmd.ClientConfigLoadingRules{}, settings).ClientConfig()
	exitOnError(err)
	reviews := kubernetes.NewForConfigOrDie(config).AuthenticationV1().SelfSubjectReviews()
	review, err := reviews.Create(context.Background(), &authentication.SelfSubjectReview{}, meta.CreateOptions{})
	exitOnError(err)
	fmt.Println(review.Status.UserInfo.Username)
}
