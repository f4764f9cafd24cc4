//go:build programs

// Renders with the kustomize and helm in tools/bin beside this program. Their libraries would be two thirds of the code to compile.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"sigs.k8s.io/yaml"
)

// `helm template` leaves out the notes, and `helm install --dry-run` needs a cluster, so a copy of the chart gets this template.
const notesTemplate = `notes: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}`

func kustomize(directory string) ([]string, error) {
	return documentsOf("kustomize", "build", directory)
}

// helm renders the notes if suffix names them, and otherwise the objects.
func helm(suffix, path, release, namespace string, files []string) ([]string, error) {
	arguments := []string{"template", release, "--namespace", namespace, "--kubeconfig", os.DevNull}
	for _, file := range files {
		arguments = append(arguments, "--values", file)
	}
	if suffix != "NOTES.txt" {
		return documentsOf("helm", append(arguments, path)...)
	}
	chart, err := os.MkdirTemp("", "chart")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(chart)
	if err := os.CopyFS(chart, os.DirFS(path)); err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(chart, "templates/notes.yaml"), []byte(notesTemplate), 0o600); err != nil {
		return nil, err
	}
	documents, err := documentsOf("helm", append(arguments, chart, "--show-only", "templates/notes.yaml")...)
	if err != nil {
		return nil, err
	}
	var rendered struct{ Notes string }
	err = yaml.Unmarshal([]byte(documents[0]), &rendered)
	return []string{rendered.Notes}, err
}

// documentsOf runs a program and returns the YAML documents that it prints.
func documentsOf(program string, arguments ...string) ([]string, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	command := exec.Command(filepath.Join(filepath.Dir(self), "tools/bin", program), arguments...)
	command.Stderr = os.Stderr
	printed, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", program, err)
	}
	// A document keeps its last line break, which may belong to a text.
	return strings.Split(strings.ReplaceAll(string(printed), "\n---\n", "\n\x00"), "\x00"), nil
}
