apiVersion: v1
kind: Namespace
metadata:
  name: novacron
  labels:
    # The pods use /dev/kvm and the host's network.
    pod-security.kubernetes.io/enforce: privileged
