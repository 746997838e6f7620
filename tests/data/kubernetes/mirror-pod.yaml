# A kubelet publishes each static pod. `kubeadm join` finds etcd's members by these.
apiVersion: v1
kind: Pod
metadata:
  name: etcd-HOST
  namespace: kube-system
  labels: {component: etcd, tier: control-plane}
  annotations:
    kubernetes.io/config.mirror: lab
    kubeadm.kubernetes.io/etcd.advertise-client-urls: https://ADDRESS:2379
spec:
  nodeName: HOST
  containers: [{name: etcd, image: none}]
