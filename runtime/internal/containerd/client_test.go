//go:build realhost

package containerd_test

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/containerd/containerd/api/services/version/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/picketd/picket/runtime/internal/containerd"
	"github.com/picketd/picket/runtime/runtimetest"
)

func connect(t *testing.T, address string) *containerd.Client {
	t.Helper()
	c, err := containerd.New(containerd.Config{Address: address, Namespace: "test", Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// containerd can be back before the error of a call that did not reach it is looked at. Another socket's failure is not containerd's:
// containerd passes such errors on, for example those of a remote snapshotter.
func TestErrorsOfAConnectionThatIsBack(t *testing.T) {
	daemon := runtimetest.StartContainerd(t)
	if err := daemon.Kill(); err != nil {
		t.Fatal(err)
	}
	c := connect(t, daemon.Address)
	_, refused := c.ImageService().Get(t.Context(), "app")
	_, foreign := connect(t, daemon.Address+".ttrpc").ImageService().Get(t.Context(), "app")
	if err := daemon.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := version.NewVersionClient(c.Conn().(*grpc.ClientConn)).Version(t.Context(), &emptypb.Empty{}, grpc.WaitForReady(true)); err != nil {
		t.Fatal(err)
	}
	if !errors.Is(c.MapError(refused), containerd.ErrUnavailable) || c.ConnectionLost(refused) == nil {
		t.Errorf("it is taken for an answer of containerd: %v", refused)
	}
	if foreign == nil || errors.Is(c.MapError(foreign), containerd.ErrUnavailable) || c.ConnectionLost(foreign) != nil {
		t.Errorf("it is taken for the loss of containerd: %v", foreign)
	}
}
