package agenttest

import (
	"bytes"
	"os"
	"path/filepath"

	"github.com/picketd/picket/agent"
)

// GitHost is a host with a manifests directory. Virtual time does not pass while a directory is watched, so the tests scan it.
type GitHost struct {
	*FleetHost
	A     *agent.Agent
	Audit bytes.Buffer
}

func (h *GitHost) Must(err error) {
	h.T.Helper()
	if err != nil {
		h.T.Fatal(err)
	}
}

// Set writes a file, or removes it if text is empty. The agent does not notice it before the next scan.
func (h *GitHost) Set(name, text string) {
	if path := filepath.Join(h.Config.Manifests, name); text == "" {
		h.Must(os.Remove(path))
	} else {
		h.Must(os.WriteFile(path, []byte(text), 0o600))
	}
}
