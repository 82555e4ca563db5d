# docs/operating/kubernetes.md says how to make the files in secrets/ and apply this directory.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [diarchy.yaml] # a symbolic link; write [common] if your checkout has none, as on Windows
images:
  - name: diarchy
    newName: registry.example/diarchy # where your cluster finds the image
    newTag: 0.1.0
configMapGenerator:
  - name: diarchy # its name changes with its content, so that a changed file restarts the nodes
    files: [node.hcl]
secretGenerator:
  - name: diarchy # nodes load changed keys, tokens, signers and certificates by themselves
    options: {disableNameSuffixHash: true}
    files:
      - secrets/gossip.key
      - secrets/token
      - secrets/signers
      - secrets/ca.pem
      - secrets/diarchy-0.pem
      - secrets/diarchy-0-key.pem
      - secrets/diarchy-1.pem
      - secrets/diarchy-1-key.pem
      - secrets/diarchy-2.pem
      - secrets/diarchy-2-key.pem
