# Not complete without configuration and secrets: apply the parent directory, or ../self-issued.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [diarchy.yaml]
