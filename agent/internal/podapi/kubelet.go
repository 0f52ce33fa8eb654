package podapi

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// KubeletFiles returns the usual paths of the kubelet, of the programs that contain one, and of its keys. The keys reveal a kubelet at any
// other path: it exits when its port is taken, before it writes most of its state.
func KubeletFiles() []string {
	paths := []string{"/var/lib/kubelet/pki/kubelet.key", "/var/lib/kubelet/pki/kubelet-client-current.pem"}
	for _, dir := range []string{"/usr/bin", "/usr/local/bin", "/opt/bin", "/snap/bin"} {
		for _, name := range []string{"kubelet", "k0s", "k3s", "microk8s", "rke2"} {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

// restartGrace is how long the port stays free after another program has used it. That program may only be restarting.
const restartGrace = 30 * time.Second

// Kubelet serves the kubelet's read API while no other program needs its port. Endpoint runs it.
type Kubelet struct {
	Address string
	Listen  ListenFunc
	// Installed lists files that show that a kubelet is installed. The port stays free while one of them exists.
	Installed []string
	// Serve serves the pods until ctx is done.
	Serve func(ctx context.Context, l net.Listener, config *tls.Config) error
	// Notify is called when the port is left to another program, and when it is served again. Neither is a failure.
	Notify func(reason, message string)

	certificate atomic.Pointer[tls.Certificate]
	addresses   []netip.Addr // of certificate
	yielded     string       // why the port is left to another program
	lastBusy    time.Time    // when another program last had the port
	port        uint16       // of the last listener
	cancel      context.CancelFunc
	served      chan error // receives the result of Serve; nil while Serve does not run
}

func (k *Kubelet) sync(ctx context.Context, issuer *Issuer) error {
	for _, path := range k.Installed {
		if _, err := os.Stat(path); err == nil {
			k.stop()
			k.setYielded("a kubelet is installed (" + path + ")")
			return nil
		}
	}
	if err := k.ensureCertificate(issuer); err != nil {
		return fmt.Errorf("cannot create the certificate of the kubelet API: %w", err)
	}
	select {
	case err := <-k.served:
		k.cancel()
		k.served = nil
		return errors.Join(errors.New("the kubelet API has stopped"), err)
	default:
	}
	if k.served != nil {
		return nil
	}
	l, err := k.Listen(ctx, "tcp", k.Address)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		k.lastBusy = time.Now()
		k.setYielded("another program listens there")
	case err != nil:
		return fmt.Errorf("cannot serve the kubelet API: %w", err)
	case time.Since(k.lastBusy) < restartGrace:
		l.Close()
	default:
		k.serve(ctx, l)
	}
	return nil
}

func (k *Kubelet) serve(ctx context.Context, l net.Listener) {
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return k.certificate.Load(), nil },
	}
	ctx, k.cancel = context.WithCancel(ctx)
	served := make(chan error, 1)
	k.served, k.port = served, l.Addr().(*net.TCPAddr).AddrPort().Port()
	go func() {
		err := k.Serve(ctx, l, config)
		l.Close()
		served <- err
	}()
	k.setYielded("")
}

// servedPorts returns the port while picketd serves it. The firewall must not open another program's port to pods.
func (k *Kubelet) servedPorts() []uint16 {
	if k.served == nil {
		return nil
	}
	return []uint16{k.port}
}

// stop returns when the port is free.
func (k *Kubelet) stop() {
	if k.served != nil {
		k.cancel()
		<-k.served //nolint:errcheck // Serve was cancelled, so its error is no failure
		k.served = nil
	}
}

func (k *Kubelet) setYielded(why string) {
	switch {
	case why == k.yielded:
	case why == "":
		k.Notify(reasons.KubeletAPIServed, "picketd now serves the kubelet API on "+k.Address)
	default:
		k.Notify(reasons.KubeletAPINotServed, "picketd does not serve the kubelet API on "+k.Address+", because "+why)
	}
	k.yielded = why
}

// ensureCertificate issues a new certificate when the host's addresses have changed.
func (k *Kubelet) ensureCertificate(issuer *Issuer) error {
	addresses, err := hostAddresses(issuer)
	if err != nil || (k.certificate.Load() != nil && slices.Equal(addresses, k.addresses)) {
		return err
	}
	keys := issuer.keys.Load()
	certificate, err := servingCertificate(keys.ca, keys.caKey, []string{issuer.node, "localhost"}, addresses...)
	if err == nil {
		k.addresses = addresses
		k.certificate.Store(&certificate)
	}
	return err
}

// hostAddresses returns the addresses of the host's interfaces and of its Node, sorted. It omits link-local addresses, which change with
// every pod.
func hostAddresses(issuer *Issuer) (addresses []netip.Addr, err error) {
	assigned, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}
	for _, a := range assigned {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && !prefix.Addr().IsLinkLocalUnicast() {
			addresses = append(addresses, prefix.Addr())
		}
	}
	if node, ok := issuer.cache.Get(nodes.Resource, "", issuer.node); ok {
		if address, err := netip.ParseAddr(nodes.InternalIP(node.(*corev1.Node).Status.Addresses)); err == nil {
			addresses = append(addresses, address)
		}
	}
	slices.SortFunc(addresses, netip.Addr.Compare)
	return slices.Compact(addresses), nil
}
