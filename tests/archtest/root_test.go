package archtest

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Each line of the root's go.mod can raise a version in an application that embeds a node.
// ".ci/run standalone" checks that the file is tidy, and that the module needs nothing in the folder entity.
func TestRootModuleRequiresLittle(t *testing.T) {
	const maxDirect = 35
	var goMod struct {
		Require []struct {
			Path     string
			Indirect bool
		}
	}
	if err := json.Unmarshal(output(t, rootModule, "go", "mod", "edit", "-json"), &goMod); err != nil {
		t.Fatal(err)
	}
	repositoryFile(t, "go.mod") // so that a change invalidates the cached test result
	var direct []string
	for _, required := range goMod.Require {
		if !required.Indirect {
			direct = append(direct, required.Path)
		}
		if entityOnly.MatchString(required.Path) {
			t.Errorf("go.mod requires %s; move the code that needs it into the module entity", required.Path)
		}
	}
	if len(direct) == 0 || len(direct) > maxDirect {
		t.Errorf("go.mod has %d direct requirements; want 1 to %d: %q", len(direct), maxDirect, direct)
	}
}

// entityOnly matches our other modules, database drivers, Raft, S3, and OpenTelemetry's SDK and OTLP exporters.
var entityOnly = regexp.MustCompile(`^` + module + `|jackc/|lib/pq|mongo|sql|redis|bolt|etcd|raft|minio|aws|otlp|otel/sdk`)

func TestRepositoryHasFewTopLevelFolders(t *testing.T) {
	const maxFolders = 16
	folders := map[string]bool{}
	files := output(t, rootModule, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	for file := range strings.SplitSeq(string(files), "\x00") {
		if folder, _, ok := strings.Cut(file, "/"); ok && !strings.HasPrefix(folder, ".") {
			folders[folder] = true
		}
	}
	if !folders[entityModule] || len(folders) > maxFolders {
		t.Errorf("got %d folders; want at most %d, with entity: %q", len(folders), maxFolders, slices.Sorted(maps.Keys(folders)))
	}
}
