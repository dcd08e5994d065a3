//go:build !demo

package main

import (
	"context"
	"log"
	"os"

	"github.com/coredns/caddy"
	_ "github.com/coredns/coredns/core/dnsserver"
	_ "github.com/coredns/coredns/plugin/errors"
	_ "github.com/coredns/coredns/plugin/kubernetes"
	"k8s.io/component-base/cli"
	controllers "k8s.io/kubernetes/cmd/kube-controller-manager/app"
	proxy "k8s.io/kubernetes/cmd/kube-proxy/app"
	scheduler "k8s.io/kubernetes/cmd/kube-scheduler/app"
	kubelet "k8s.io/kubernetes/cmd/kubelet/app"
)

func init() {
	programs["kube-controller-manager"] = func() int { return cli.Run(controllers.NewControllerManagerCommand()) }
	programs["kube-scheduler"] = func() int { return cli.Run(scheduler.NewSchedulerCommand()) }
	programs["kubelet"] = func() int { return cli.Run(kubelet.NewKubeletCommand(context.Background())) }
	programs["kube-proxy"] = func() int { return cli.Run(proxy.NewProxyCommand()) }
	programs["netpol"] = func() int { exitOnError(enforceNetworkPolicies(os.Args[1], os.Args[2])); return 0 }
	programs["coredns"] = func() int {
		text, err := os.ReadFile(os.Args[1])
		exitOnError(err)
		server, err := caddy.Start(caddy.CaddyfileInput{Filepath: os.Args[1], Contents: text, ServerTypeName: "dns"})
		exitOnError(err)
		server.Wait()
		return 0
	}
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
