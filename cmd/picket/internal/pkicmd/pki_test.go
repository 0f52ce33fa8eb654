package pkicmd

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/picketd/picket/internal/pki"
)

func TestPKIChecks(t *testing.T) {
	for address, good := range map[string]bool{
		"10.0.0.1": true, "fd00::1": true, "host-01.lan": true, "host-01": true, "127.0.0.1": true,
		"10.0.0.1:9746": false, "[fd00::1]:9746": false, "[fd00::1]": false, "0.0.0.0": false, "::": false, "224.0.0.1": false, "10.0.0.300": false, "10.0.0": false, "1": false, "10.0.0.0/24": false, "https://host-01": false,
	} {
		if err := checkAddress(address); (err == nil) != good {
			t.Errorf("address %s: %v", address, err)
		}
	}
	for server, good := range map[string]bool{
		"10.0.0.1:9746": true, "[fd00::1]:9746": true, "host-01.lan:1": true,
		"10.0.0.1": false, "fd00::1:9746": false, ":9746": false, "host:0": false, "host:65536": false, "host:api": false, "0.0.0.0:9746": false, "https://host:9746": false, "host:9746/x": false,
	} {
		if err := checkServer(server); (err == nil) != good {
			t.Errorf("server %s: %v", server, err)
		}
	}
	for user, good := range map[string]bool{
		"ana": true, "ana@example.com": true, "ci+deploy_1": true, strings.Repeat("a", 64): true,
		strings.Repeat("a", 65): false, socketUser: false, "system:masters": false, ".ana": false,
	} {
		if err := checkUser(user); (err == nil) != good {
			t.Errorf("user %s: %v", user, err)
		}
	}
	for node, good := range map[string]bool{"host-01": true, "host-01.lan": true, strings.Repeat("a", 63): true, strings.Repeat("a", 64): false} {
		if err := CheckHost(pki.Host{Node: node, Addresses: []string{"10.0.0.1"}}); (err == nil) != good {
			t.Errorf("host %s: %v", node, err)
		}
	}
}

func TestRecordedDoorsIncludeThoseOfTokens(t *testing.T) {
	dir := t.TempDir()
	const record = `{"kind":"host","name":"b","notAfter":"2100-01-01T00:00:00Z","command":"picket token create --door=b --dir=d --address=10.0.0.2"}
{"kind":"host","name":"c","notAfter":"2100-01-01T00:00:00Z","command":"picket token create --door=c --dir=d"}
`
	if err := os.WriteFile(filepath.Join(dir, pki.FileIssued), []byte(record), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := recordedDoors(dir, time.Now()); strings.Join(got, " ") != "10.0.0.2:9746" {
		t.Errorf("got %v, %v", got, err)
	}
}

// picket runs a subcommand of picket pki that needs no agent.
func picket(args ...string) (string, error) {
	var out bytes.Buffer
	root := &cobra.Command{Use: "picket", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(NewPKICommand(nil, genericiooptions.IOStreams{In: strings.NewReader(""), Out: &out, ErrOut: &out}))
	root.SetArgs(args)
	err := root.Execute()
	return out.String(), err
}

func mustPicket(t *testing.T, args ...string) {
	t.Helper()
	if out, err := picket(args...); err != nil {
		t.Fatalf("picket %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}
