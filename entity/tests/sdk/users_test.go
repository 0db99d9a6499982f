//go:build process && linux

package sdk

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

const sdkUserPolicy = `rules:
  - role: user
    methods: [room.Caller, room.Publish, room.Emit, room.Here, room.WatchEvents]
    keys: ["*"]
  - callers: ["app@*"]
    methods: [room.Publish]
`

const sdkAdminToken = "the-token-of-an-admin"

func TestSDKUsers(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		tokens, flags := entityfixture.Users(t, sdkUserPolicy)
		file := filepath.Join(t.TempDir(), "tokens")
		fixture.Must(t, os.WriteFile(file, []byte("admin ops "+sdkAdminToken), 0o600))
		flags = append(flags, "--http-token", "@"+file)
		client, d := startSDKNode(t, "builtin", s.Command(t, "conformance/room"), flags...).client(), startDriver(t, s)
		client["users"] = tokens
		client["token"] = sdkAdminToken
		for _, c := range loadCases[nodeCase](t, "users") {
			t.Run(c.Name, func(t *testing.T) { d.run(t, client, c.Steps) })
		}
	})
}
