# Nodes issue their own certificates, so every pod has the CA's key.
# docs/operating/kubernetes.md has the trade-off, and the 'diarchy init' that writes secrets/.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../common]
patches: [{path: pods.yaml}]
images:
  - name: diarchy
    newName: registry.example/diarchy # where your cluster finds the image
    newTag: 0.1.0
configMapGenerator:
  - name: diarchy # its name changes with its content, so that a changed file restarts the nodes
    files: [secrets/node/node.hcl, settings.hcl]
secretGenerator:
  - name: diarchy # nodes reload these files without a restart
    options: {disableNameSuffixHash: true}
    files:
      - secrets/node/gossip.key
      - secrets/node/token
      - secrets/node/ca.pem
      - secrets/node/ca-key.pem
      - secrets/signers
