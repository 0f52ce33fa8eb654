package bridge

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/internal/sys/resolvconf"
)

const (
	portDNS = 53

	seedTimeout = 2 * time.Second
	// seedLifetime is how long the addresses of the seeds are reused, because a lookup may need DNS.
	seedLifetime = time.Minute
)

// peers returns the addresses in a subnet that this host must reach, with their descriptions.
func (r *Ranges) peers(subnet netip.Prefix) map[netip.Addr]string {
	found := map[netip.Addr]string{}
	add := func(address netip.Addr, what string) {
		address = address.Unmap()
		if subnet.Contains(address) {
			found[address] = what
		}
	}
	env := r.env.Load()
	text, _ := resolvconf.Read(resolvconf.Path, resolvconf.ResolvedPath) // the pods report an unreadable file
	for _, server := range resolvconf.Servers(text) {
		if address := parseAddr(server); !isServedOnBridge(env, address, subnet) {
			add(address, "a name server")
		}
	}
	for _, seed := range r.seeds.resolve(r.Join()) {
		add(seed.Addr(), "a host in cluster.join")
	}
	if env == nil {
		return found
	}
	for _, m := range env.Fleet.Members().Members {
		if m.Node == env.Node.Name || !m.Listed || m.State > cluster.RosterReaped {
			continue
		}
		for _, address := range addressesOf(env, m) {
			add(address, "host "+m.Node)
		}
	}
	return found
}

// isServedOnBridge reports whether a name server is this host itself. Pods cannot reach a DNS cache on loopback, so an admin may have put
// the bridge's address into resolv.conf. That cache may be a pod, and may listen there only when the bridge exists.
func isServedOnBridge(env *core.Env, server netip.Addr, subnet netip.Prefix) bool {
	if server != subnet.Addr().Next() {
		return false
	}
	if env != nil && slices.ContainsFunc(core.OwnPods(env), hasDNSPort) {
		return true
	}
	listeners, _ := hostport.Listeners() // without evidence, the server is another host
	return slices.ContainsFunc(listeners, func(l hostport.Listener) bool {
		return l.Protocol == "udp" && l.Address.Port() == portDNS && !resolvedStubs.Contains(l.Address.Addr())
	})
}

// resolvedStubs has the addresses on which systemd-resolved listens by default.
var resolvedStubs = netip.MustParsePrefix("127.0.0.52/30")

func hasDNSPort(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(port corev1.ContainerPort) bool { return port.HostPort == portDNS })
	})
}

// addressesOf returns the addresses of a host. After a boot, pods start before gossip has found the host, but its Node is stored.
func addressesOf(env *core.Env, m cluster.Member) []netip.Addr {
	if api, err := netip.ParseAddrPort(m.API); err == nil {
		return []netip.Addr{m.Gossip.Addr(), api.Addr()}
	}
	if node := env.NodeObject(m.Node); node != nil {
		return []netip.Addr{m.Gossip.Addr(), parseAddr(nodes.InternalIP(node.Status.Addresses))}
	}
	return []netip.Addr{m.Gossip.Addr()}
}

// parseAddr returns the zero value, which no subnet contains, for a name.
func parseAddr(text string) netip.Addr {
	address, _ := netip.ParseAddr(text)
	return address
}

// seedCache has the addresses of the entries of cluster.join. It is safe for concurrent use.
type seedCache struct {
	mu        sync.Mutex
	join      []string
	addresses []netip.AddrPort
	expires   time.Time
}

func (c *seedCache) resolve(join []string) []netip.AddrPort {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().After(c.expires) || !slices.Equal(c.join, join) {
		ctx, cancel := context.WithTimeout(context.Background(), seedTimeout)
		defer cancel()
		c.join, c.addresses, c.expires = join, cluster.SeedAddresses(ctx, join), time.Now().Add(seedLifetime)
	}
	return c.addresses
}
