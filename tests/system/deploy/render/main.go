// Renders what deploy/ has for Kubernetes, as kubectl and helm would, and checks each object as the API server would.
//
//	render kustomize DIRECTORY
//	render helm|notes CHART RELEASE NAMESPACE [VALUES.yaml...]
//
// Prints a JSON list of the objects, or the notes of the chart as the only string of one.
// A field that Kubernetes does not know, a value that the chart's schema refuses or a
// pod that the profile "restricted" refuses ends it with the reason.
package main

import (
	"encoding/json"
	"fmt"
	"os"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	security "k8s.io/pod-security-admission/api"
	profiles "k8s.io/pod-security-admission/policy"
	gateway "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"
)

func main() {
	if err := render(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func render(arguments []string) error {
	switch {
	case len(arguments) == 2 && arguments[0] == "kustomize":
		return print(kustomize(arguments[1]))
	case len(arguments) >= 4 && arguments[0] == "helm":
		return print(helm(".yaml", arguments[1], arguments[2], arguments[3], arguments[4:]))
	case len(arguments) >= 4 && arguments[0] == "notes":
		notes, err := helm("NOTES.txt", arguments[1], arguments[2], arguments[3], arguments[4:])
		if err != nil {
			return err
		}
		return json.NewEncoder(os.Stdout).Encode(notes)
	}
	return fmt.Errorf("usage: render kustomize DIRECTORY | render helm|notes CHART RELEASE NAMESPACE [VALUES.yaml...]")
}

// print checks the documents and prints them as one list.
func print(documents []string, err error) error {
	if err != nil {
		return err
	}
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{apps.AddToScheme, batch.AddToScheme, core.AddToScheme, networking.AddToScheme, policy.AddToScheme, monitoring.AddToScheme, gateway.Install} {
		if err := add(scheme); err != nil {
			return err
		}
	}
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	restricted, err := profiles.NewEvaluator(profiles.DefaultChecks())
	if err != nil {
		return err
	}
	objects := []json.RawMessage{}
	for _, document := range documents {
		text, err := yaml.YAMLToJSONStrict([]byte(document))
		if err != nil {
			return fmt.Errorf("%w in\n%s", err, document)
		}
		if string(text) == "null" {
			continue
		}
		object, _, err := decoder.Decode(text, nil, nil)
		if err != nil {
			return fmt.Errorf("%w in\n%s", err, document)
		}
		if set, ok := object.(*apps.StatefulSet); ok {
			pod := set.Spec.Template
			level := security.LevelVersion{Level: security.LevelRestricted, Version: security.LatestVersion()}
			result := profiles.AggregateCheckResults(restricted.EvaluatePod(level, &pod.ObjectMeta, &pod.Spec))
			if !result.Allowed {
				return fmt.Errorf("%s is not restricted: %s", set.Name, result.ForbiddenDetail())
			}
		}
		objects = append(objects, text)
	}
	return json.NewEncoder(os.Stdout).Encode(objects)
}
