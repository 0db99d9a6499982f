//go:build process && linux

package sdk

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestSDKSocketBehavesLikeHTTP(t *testing.T) {
	typescript := entityfixture.SDKs[0]
	n := startSDKNode(t, "builtin", typescript.Command(t, "conformance/app"))
	d, client := startDriver(t, typescript), n.client()
	client["socket"] = true
	for _, c := range slices.Concat(valueCases(t), loadCases[nodeCase](t, "node"), loadCases[nodeCase](t, "workflows")) {
		// The only difference is that a caller has a connection.
		text := strings.ReplaceAll(string(fixture.EncodeJSON(c.Steps)), `"claims":{},"name":"~"`, `"claims":{},"connection":"~.","name":"~"`)
		t.Run(c.Name, func(t *testing.T) { d.run(t, client, steps(t, text)) })
	}
}
