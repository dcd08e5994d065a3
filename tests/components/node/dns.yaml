# The cluster's DNS, with the same name, labels and address as in a kubeadm cluster.
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec:
  clusterIP: 10.96.0.10
  selector: {k8s-app: kube-dns}
  ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53, protocol: TCP}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: coredns, namespace: kube-system}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns, namespace: kube-system}
data:
  Corefile: |
    .:53 {
      errors
      kubernetes cluster.local {
        kubeconfig /run/node/admin.kubeconfig
      }
    }
---
apiVersion: v1
kind: Pod
metadata: {name: coredns, namespace: kube-system, labels: {k8s-app: kube-dns}}
spec:
  dnsPolicy: Default
  serviceAccountName: coredns
  containers:
  - name: coredns
    image: busybox:1
    command: [/run/programs/coredns, /etc/coredns/Corefile]
    volumeMounts:
    - {name: config, mountPath: /etc/coredns}
    - {name: node, mountPath: /run/node, readOnly: true}
    - {name: programs, mountPath: /run/programs, readOnly: true}
  volumes:
  - {name: config, configMap: {name: coredns}}
  - {name: node, hostPath: {path: /run/node}}
  - {name: programs, hostPath: {path: /run/programs}}
