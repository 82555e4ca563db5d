package main

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/yaml"
)

// The objects that 'kubectl apply --kustomize' would send must have only fields that
// Kubernetes knows, and their references to each other must be valid.
func TestKubernetes(t *testing.T) {
	t.Run("per node", func(t *testing.T) { checkManifests(t, ".", false) })
	t.Run("self-issued", func(t *testing.T) { checkManifests(t, "self-issued", true) })
}

// withSecrets copies the manifests, and adds the files that a variant's kustomization names.
func withSecrets(t *testing.T, variant string) string {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../../deploy/kubernetes")); err != nil {
		t.Fatal(err)
	}
	dir = filepath.Join(dir, variant)
	list, err := os.ReadFile(filepath.Join(dir, "kustomization.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	_ = os.MkdirAll(filepath.Join(dir, "secrets", "node"), 0o700)
	for _, name := range regexp.MustCompile(`secrets/\w[\w./-]*`).FindAllString(string(list), -1) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("dns://diarchy-nodes:7946"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func checkManifests(t *testing.T, variant string, hasCAKey bool) {
	dir := withSecrets(t, variant)
	resources, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), dir)
	if err != nil {
		t.Fatal(err)
	}
	text, err := resources.AsYaml()
	if err != nil {
		t.Fatal(err)
	}
	var set appsv1.StatefulSet
	var config corev1.ConfigMap
	var secret corev1.Secret
	var budget policyv1.PodDisruptionBudget
	services := map[string]corev1.Service{}
	for _, part := range bytes.Split(text, []byte("\n---\n")) {
		var service corev1.Service
		var kind struct{ Kind string }
		if err := yaml.Unmarshal(part, &kind); err != nil {
			t.Fatal(err)
		}
		into := map[string]any{"StatefulSet": &set, "ConfigMap": &config, "Secret": &secret, "PodDisruptionBudget": &budget, "Service": &service}[kind.Kind]
		if into == nil {
			t.Fatalf("unexpected kind %q", kind.Kind)
		}
		if err := yaml.UnmarshalStrict(part, into); err != nil {
			t.Errorf("%s: %v", kind.Kind, err)
		}
		if kind.Kind == "Service" {
			services[service.Name] = service
		}
	}
	checkReferences(t, set, config, secret, services)
	c := set.Spec.Template.Spec.Containers[0]
	if start, ready := c.StartupProbe.HTTPGet.Path, c.ReadinessProbe.HTTPGet.Path; start != "/readyz/restart" || ready != "/readyz/clients" {
		t.Errorf("updates wait for %s, and the Service for %s", start, ready)
	}
	if spread := set.Spec.Template.Spec.TopologySpreadConstraints; len(spread) != 1 || spread[0].TopologyKey != corev1.LabelTopologyZone {
		t.Errorf("the pods are not spread over zones: %+v", spread)
	}
	if _, has := secret.Data["ca-key.pem"]; has != hasCAKey {
		t.Errorf("the Secret has the CA's key: %v", has)
	}
	if policy := set.Spec.PersistentVolumeClaimRetentionPolicy; policy != nil {
		t.Errorf("claims may be deleted automatically: %+v", policy)
	}
	if budget.Spec.MaxUnavailable.IntValue() != 1 {
		t.Errorf("disruption budget: %+v", budget.Spec)
	}
}

func checkReferences(t *testing.T, set appsv1.StatefulSet, config corev1.ConfigMap, secret corev1.Secret, services map[string]corev1.Service) {
	t.Helper()
	pod := set.Spec.Template
	ports := map[string]bool{}
	for _, p := range pod.Spec.Containers[0].Ports {
		ports[p.Name] = true
	}
	for name, s := range services {
		for key, value := range s.Spec.Selector {
			if pod.Labels[key] != value {
				t.Errorf("service %s selects other pods: %v", name, s.Spec.Selector)
			}
		}
		for _, p := range s.Spec.Ports {
			if !ports[p.TargetPort.StrVal] {
				t.Errorf("service %s: no port %q in the pod", name, p.TargetPort.StrVal)
			}
		}
	}
	peers := services[set.Spec.ServiceName]
	if !peers.Spec.PublishNotReadyAddresses || !strings.Contains(config.Data["node.hcl"], "dns://"+peers.Name+":") {
		t.Errorf("the nodes cannot find each other by service %q", set.Spec.ServiceName)
	}
	for _, v := range pod.Spec.Volumes {
		if v.ConfigMap != nil && v.ConfigMap.Name != config.Name || v.Secret != nil && v.Secret.SecretName != secret.Name {
			t.Errorf("volume %s refers to nothing: %+v", v.Name, v)
		}
	}
}
