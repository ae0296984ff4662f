apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: novacron
spec:
  replicas: 3
  serviceName: novacron-voters
  # After a full outage no voter is ready until a majority is running, so an ordered start would deadlock.
  podManagementPolicy: Parallel
  # Replacing a pod stops its guests, so the administrator drains the node and then deletes the pod.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app.kubernetes.io/component: voter
  template:
    metadata:
      labels:
        app.kubernetes.io/component: voter
    spec:
      serviceAccountName: novacron-voter
      # One label for both roles, so that two NovaCron nodes never share a machine.
      nodeSelector:
        novacron/role: voter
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
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: NOVACRON_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - { name: NOVACRON_PEERS, value: "novacron-voters.$(NAMESPACE).svc" }
            - { name: NOVACRON_ADVERTISE, value: "$(NOVACRON_NAME).$(NOVACRON_PEERS)" }
            - { name: NOVACRON_HOSTS, value: "localhost novacron novacron.$(NAMESPACE).svc" }
            - { name: NOVACRON_FOUNDER, value: novacron-0 }
            - { name: NOVACRON_JOIN_SECRET, value: novacron-join }
            - { name: NOVACRON_PUBLISH_ROLES, value: voter worker }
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
      volumes:
        - name: config
          configMap: { name: novacron }
        - name: kvm
          hostPath: { path: /dev/kvm, type: CharDevice }
  volumeClaimTemplates:
    # The cluster's state, and the disks of this node's VMs.
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 100Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: novacron
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: voter
