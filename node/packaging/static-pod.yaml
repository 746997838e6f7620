# Needs /etc/leasehold/cluster.toml and /etc/leasehold/secret on the node.
apiVersion: v1
kind: Pod
metadata:
  name: leasehold
  namespace: kube-system
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  containers:
    - name: leasehold
      image: IMAGE
      imagePullPolicy: IfNotPresent
      resources:
        requests: { cpu: 100m, memory: 128Mi }
      securityContext:
        readOnlyRootFilesystem: true
        # The runtime's default profile forbids writing to /sys/fs/bpf.
        appArmorProfile: { type: Unconfined }
        capabilities:
          drop: [ALL]
          add: [NET_ADMIN, NET_RAW, BPF, PERFMON]
      volumeMounts:
        - { name: config, mountPath: /etc/leasehold, readOnly: true }
        - { name: data, mountPath: /var/lib/leasehold }
        - { name: run, mountPath: /run/leasehold }
        - { name: bpf, mountPath: /sys/fs/bpf }
  volumes:
    - { name: config, hostPath: { path: /etc/leasehold, type: Directory } }
    - { name: data, hostPath: { path: /var/lib/leasehold, type: DirectoryOrCreate } }
    - { name: run, hostPath: { path: /run/leasehold, type: DirectoryOrCreate } }
    - { name: bpf, hostPath: { path: /sys/fs/bpf, type: Directory } }
