# The API and the console.
apiVersion: v1
kind: Service
metadata:
  name: novacron
spec:
  selector:
    app.kubernetes.io/component: voter
  ports:
    - { name: api, port: 7600, targetPort: api, appProtocol: https }
---
# Gives each voter a DNS name that survives a change of its address.
apiVersion: v1
kind: Service
metadata:
  name: novacron-voters
spec:
  clusterIP: None
  # A voter becomes ready only after it has reached a quorum through these names.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: voter
  ports:
    - { name: cluster, port: 7601, targetPort: cluster }
