package openapi

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/gateway/internal/format"
)

func TestSchemaReferencesStayWithinTheirComponent(t *testing.T) {
	t.Parallel()
	for _, c := range [][2]string{
		{`{"$id":"http://x","$schema":"y","items":{"$ref":"#"},"maximum":9007199254740993}`, `{"items":{"$ref":"@"},"maximum":9007199254740993}`},
		{`{"$defs":{"a/ b":{"anyOf":[true]}},"$ref":"#/$defs/a~1%20b/anyOf/0"}`, `{"$defs":{"a/ b":{"anyOf":[true]}},"$ref":"@/$defs/a~1%20b/anyOf/0"}`},
		{`{"properties":{"$id":{},"$ref":{}}}`, `{"properties":{"$id":{},"$ref":{}}}`},
		{`{"discriminator":{"mapping":{"a":"#"},"propertyName":"t"}}`, `{"discriminator":{"mapping":{"a":"@"},"propertyName":"t"}}`},
		{`{"discriminator":{"mapping":{"a":"http://x"},"propertyName":"t"}}`, "null"},
		{`{"examples":[{"$ref":"file:///etc/passwd"}]}`, "null"},
		{`{"$ref":"#/$defs/missing"}`, "null"},
		{`{"$ref":"#/title","title":"x"}`, "null"},
		{`{"$ref":"#"}`, "null"},
		{strings.Repeat(`{"not":`, 100) + "true" + strings.Repeat("}", 100), "null"},
		{`[]`, "null"},
		{`{`, "null"},
	} {
		if got := format.Line(relocateSchema(json.RawMessage(c[0]), "C")); string(got) != strings.ReplaceAll(c[1], "@", "#/components/schemas/C")+"\n" {
			t.Errorf("%s became %s; want %s", c[0], got, c[1])
		}
	}
}
