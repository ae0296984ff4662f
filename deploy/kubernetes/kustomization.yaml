# NovaCron on Kubernetes; see docs/start/containers.md. Set the image in an overlay.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: novacron
labels:
  - pairs:
      app.kubernetes.io/name: novacron
    includeSelectors: true
resources:
  - namespace.yaml
  - join.yaml
  - services.yaml
  - voters.yaml
  - workers.yaml
configMapGenerator:
  - name: novacron
    files: [novacron.toml]
    # Pods are replaced by hand, so old pods must keep finding the ConfigMap.
    options: { disableNameSuffixHash: true }
images:
  # A placeholder that cannot resolve: no image is published, and a bare name would be pulled from Docker Hub.
  - name: novacron
    newName: registry.invalid/novacron
