// node is a multi-call binary with all components of a Kubernetes cluster. The name under which it is invoked selects the
// program. One binary is much smaller and faster to build than separate ones. kubectl is built separately, because tests start it
// thousands of times, and this binary takes twice as long to start.
package main

import (
	"fmt"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/server/v3/etcdmain"
	_ "k8s.io/client-go/plugin/pkg/client/auth"
	"k8s.io/component-base/cli"
	_ "k8s.io/component-base/logs/json/register"
	_ "k8s.io/component-base/metrics/prometheus/clientgo"
	_ "k8s.io/component-base/metrics/prometheus/version"
	apiserver "k8s.io/kubernetes/cmd/kube-apiserver/app"
)

// programs maps each name to a function that runs the program and returns its exit code. These two are enough for `make demo`. The other
// files add more, except with `-tags demo`.
var programs = map[string]func() int{
	"etcd":           func() int { etcdmain.Main(os.Args); return 0 },
	"kube-apiserver": func() int { return cli.Run(apiserver.NewAPIServerCommand()) },
}

func main() {
	name := filepath.Base(os.Args[0])
	program, found := programs[name]
	if !found {
		fmt.Fprintf(os.Stderr, "%s is not a program in this binary\n", name)
		os.Exit(2)
	}
	os.Exit(program())
}
