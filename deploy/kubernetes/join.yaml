# Voters publish join tokens in these two Secrets. They have no `data` here, so applying the manifests
# again keeps the tokens. A voter token gives access to the cluster's keys, so workers get only their own Secret.
apiVersion: v1
kind: Secret
metadata:
  name: novacron-join-voter
---
apiVersion: v1
kind: Secret
metadata:
  name: novacron-join-worker
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: novacron-voter
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: novacron-worker
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: novacron-join
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [novacron-join-voter, novacron-join-worker]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: novacron-join
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: novacron-join
subjects:
  - kind: ServiceAccount
    name: novacron-voter
