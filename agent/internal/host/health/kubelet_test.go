package health

import (
	"os"
	"path/filepath"
	"testing"
)

func TestKubeletThatStartsLaterIsReported(t *testing.T) {
	state := filepath.Join(t.TempDir(), "cpu_manager_state")
	shared, separate := KubeletCheck("/var/log/pods", state), KubeletCheck("/var/log/picket/pods", state)
	if err := shared(); err != nil {
		t.Errorf("without a kubelet: %v", err)
	}
	if err := os.WriteFile(state, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if shared() == nil {
		t.Error("the kubelet is not reported")
	}
	if err := separate(); err != nil {
		t.Errorf("with another directory: %v", err)
	}
	if err := KubeletCheck("/var/log/pods", state)(); err != nil {
		t.Errorf("with a directory that the user has chosen: %v", err)
	}
}
