// Package kubernetes has only tests. They run the commands of docs/operating/kubernetes.md on a real
// Kubernetes under load, and check the data after each procedure. Run them with 'make kubernetes', and
// read steps_linux_test.go first.
package kubernetes
