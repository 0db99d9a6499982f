package archtest

import (
	"regexp"
	"testing"
)

// Apps that embed a node must not have to link Prometheus, protobuf, OpenTelemetry or pgx. The
// adapters are in prom, telemetry and store/postgres.
func TestCoreHasNoHeavyDependencies(t *testing.T) {
	heavy := regexp.MustCompile(`^(github\.com/(prometheus|jackc)|go\.opentelemetry\.io|google\.golang\.org/protobuf|github\.com/(golang|gogo)/protobuf)/`)
	for _, root := range []string{"node", "node/client", "entity", "workflow", "store"} {
		t.Run(root, func(t *testing.T) {
			for _, p := range goList(t, "-deps", "./"+root) {
				for _, imported := range p.Imports {
					if heavy.MatchString(imported) && !heavy.MatchString(p.ImportPath) {
						t.Errorf("%s imports %s", p.ImportPath, imported)
					}
				}
			}
		})
	}
}

func TestNodeKnowsNothingOfEntities(t *testing.T) {
	entities := regexp.MustCompile(`^` + module + `(entity$|workflow$|internal/entities/)`)
	for _, p := range goList(t, "-deps", "./node") {
		for _, imported := range p.Imports {
			if entities.MatchString(imported) && !entities.MatchString(p.ImportPath) {
				t.Errorf("%s imports %s", p.ImportPath, imported)
			}
		}
	}
}
