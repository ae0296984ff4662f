apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: novacron-worker
spec:
  # Replacing a pod stops its guests, so the administrator drains the node and then deletes the pod.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app.kubernetes.io/component: worker
  template:
    metadata:
      labels:
        app.kubernetes.io/component: worker
    spec:
      serviceAccountName: novacron-worker
      # One label for both roles, so that two NovaCron nodes never share a machine.
      nodeSelector:
        novacron/role: worker
      # Guests use the host's bridges and forwarded ports. The host ports also keep the pods on separate machines.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      enableServiceLinks: false
      # Guests get 90 seconds to shut down.
      terminationGracePeriodSeconds: 120
      containers:
        - name: novacron
          image: novacron
          env:
            - name: NOVACRON_NAME
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
            # A worker reports its current address whenever it connects to a voter.
            - name: NOVACRON_ADVERTISE
              valueFrom:
                fieldRef: { fieldPath: status.podIP }
            - { name: NOVACRON_ROLE, value: worker }
            - { name: NOVACRON_JOIN_DIR, value: /run/join }
          ports:
            - { name: api, containerPort: 7600 }
            - { name: cluster, containerPort: 7601 }
          securityContext:
            # Without a device plugin, only a privileged container can open /dev/kvm.
            privileged: true
          # No memory limit: the daemon places guests by the memory of the whole machine.
          resources:
            requests: { cpu: 500m, memory: 512Mi }
          readinessProbe:
            httpGet: { path: /readyz, port: api, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 5
          # Never fails while guests are running. The 12 minutes cover the replay of a large log.
          livenessProbe:
            exec:
              command: [novacron-health, live]
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 24
          volumeMounts:
            - { name: data, mountPath: /var/lib/novacron }
            - { name: config, mountPath: /etc/novacron, readOnly: true }
            - { name: kvm, mountPath: /dev/kvm }
            - { name: join, mountPath: /run/join/worker, readOnly: true }
      volumes:
        - name: config
          configMap: { name: novacron }
        - name: kvm
          hostPath: { path: /dev/kvm, type: CharDevice }
        # Not /var/lib/novacron, which belongs to an installation from the package.
        - name: data
          hostPath: { path: /var/lib/novacron-worker, type: DirectoryOrCreate }
        # The kubelet updates the files when voters renew their tokens.
        - name: join
          secret: { secretName: novacron-join-worker, defaultMode: 0400 }
