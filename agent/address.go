package agent

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// joinsOtherHosts reports whether cluster.join lists any other host. The first host of a fleet may list only itself, like all later hosts.
func (c Config) joinsOtherHosts() bool {
	if c.address.From < hostaddress.FromSeed { // avoids a second lookup on a host without a name server
		return len(c.Cluster.Join) > 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), dnsTimeout)
	defer cancel()
	_, port, _ := net.SplitHostPort(c.Cluster.Bind)
	advertised, _ := netip.ParseAddr(c.address.IP) // its interface may come later
	own := append(c.platform().localIPs(), advertised)
	isOther := func(at netip.AddrPort) bool { return !slices.Contains(own, at.Addr()) || fmt.Sprint(at.Port()) != port }
	return slices.ContainsFunc(c.Cluster.Join, func(seed string) bool {
		found := cluster.SeedAddresses(ctx, []string{seed})
		return len(found) == 0 || slices.ContainsFunc(found, isOther)
	})
}

func (p *Platform) localIPs() (list []netip.Addr) {
	addresses, _ := p.InterfaceAddrs()
	for _, a := range addresses {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			list = append(list, prefix.Addr())
		}
	}
	return list
}

// apiAddress returns this host's address or name, as shown to users and in its Node.
func (c Config) apiAddress() string {
	host, _, _ := net.SplitHostPort(c.API.Advertise)
	return cmp.Or(host, c.address.IP)
}

// hostIP returns the host IP for pods: the API's address if an interface has it. Without a network that cannot be checked yet, and is
// assumed.
func (c Config) hostIP() string {
	ip, err := netip.ParseAddr(c.apiAddress())
	if err != nil || (c.address.From > hostaddress.FromInterface && !slices.Contains(c.platform().localIPs(), ip)) {
		return c.address.IP
	}
	return ip.String()
}

// gossipAddress returns the address that gossip advertises; "" means the listen address.
func (c Config) gossipAddress() string {
	if host, _, _ := net.SplitHostPort(c.Cluster.Bind); c.Cluster.Advertise == "" && isWildcardHost(host) {
		return c.address.IP
	}
	return c.Cluster.Advertise
}

// advertisedAPI returns the address at which other hosts reach the API: api.advertise, or the host's address with the listener's port.
func advertisedAPI(cfg Config, listener net.Addr) string {
	if cfg.API.Advertise != "" {
		return cfg.API.Advertise
	}
	at, err := netip.ParseAddrPort(listener.String())
	if err != nil {
		return ""
	}
	host := at.Addr().Unmap().String()
	if at.Addr().IsUnspecified() {
		host = cfg.address.IP
	}
	return net.JoinHostPort(host, fmt.Sprint(at.Port()))
}

// joinNetwork returns how other hosts will reach this host in a fleet.
func (c Config) joinNetwork() join.Network {
	gossipHost, gossipPort, _ := net.SplitHostPort(c.Cluster.Bind)
	apiHost, apiPort, _ := net.SplitHostPort(cmp.Or(c.API.Advertise, c.API.Listen))
	n := join.Network{Address: apiHost, APIPort: apiPort, GossipPort: gossipPort}
	if !isWildcardHost(apiHost) {
		return n
	}
	n.Address = c.address.IP
	if isWildcardHost(gossipHost) && c.Cluster.Advertise == "" {
		for _, ip := range c.platform().localIPs() {
			if !ip.IsLinkLocalUnicast() {
				n.Choices = append(n.Choices, ip.String())
			}
		}
		own, _ := c.platform().network(ClusterConfig{}).GlobalIPs()
		for _, ip := range own {
			n.Likely = append(n.Likely, ip.String())
		}
	}
	return n
}

// probeConfig returns the gossip addresses for pings while the agent still listens on inUse. It prefers the gossip port, because a
// firewall may allow no other.
func (c Config) probeConfig(inUse string) cluster.GossipConfig {
	host, port, _ := net.SplitHostPort(c.Cluster.Bind)
	if isWildcardHost(host) {
		host = c.address.IP
	}
	probe := cluster.GossipConfig{Bind: net.JoinHostPort(host, port), Advertise: c.Cluster.Advertise, Profile: c.Cluster.Profile}
	switch {
	case !addressesOverlap(probe.Bind, inUse):
	case probe.Advertise == "":
		probe.Bind = net.JoinHostPort(host, "0")
	default: // answers would go to the advertised port
		probe.Bind = ""
	}
	return probe
}

// listenAddressTask reports the configured listen addresses that no interface has, as a condition of the Node.
func (a *Agent) listenAddressTask() periodicTask {
	cfg, reported := a.Config, ""
	return periodicTask{interval: addressCheckInterval, atStart: true, run: func(ctx context.Context) error {
		if missing := strings.Join(cfg.MissingAddresses(), "; "); missing != reported {
			reported = missing
			a.Loop.Hosts.ReportProblem(ctx, condition.ListenAddressMissing, reasons.AddressNotAssigned, missing)
		}
		return nil
	}}
}

// MissingAddresses returns one message for each configured listen address that no interface has.
func (c Config) MissingAddresses() (messages []string) {
	for _, l := range c.listenAddresses() {
		host, _, _ := net.SplitHostPort(l.address)
		ip, err := netip.ParseAddr(host)
		if err == nil && !ip.IsUnspecified() && !ip.IsLoopback() && !slices.Contains(c.platform().localIPs(), ip.Unmap().WithZone("")) {
			messages = append(messages, fmt.Sprintf("%s is %s, but no interface of this host has that address, so it is unreachable: "+
				"bring the interface up, or correct the key and restart picketd", l.key, l.address))
		}
	}
	return messages
}

// listenAddress is a configuration key with its listen address, which may be empty.
type listenAddress struct{ key, address string }

func (c Config) listenAddresses() []listenAddress {
	return []listenAddress{
		{"cluster.bind", c.Cluster.Bind}, {"api.listen", c.API.Listen}, {"metrics.listen", c.Metrics.Listen}, {"dashboard.listen", c.Dashboard.Listen},
	}
}

// metricsPort returns the port at which other hosts reach the metrics listener. It is 0 if the kernel chooses the port, or if the listener
// is only reachable locally.
func (c Config) metricsPort() int32 {
	if isLoopback(c.Metrics.Listen) && !isLoopback(net.JoinHostPort(c.apiAddress(), "0")) {
		return 0
	}
	_, port, _ := net.SplitHostPort(c.Metrics.Listen) // the configuration was checked
	n, _ := strconv.ParseUint(port, 10, 16)
	return int32(n)
}

// The rest of this file validates the addresses of a configuration, for Config.Check.

// SplitAddress splits host:port. Port 0 means any free port to listen on.
func SplitAddress(address string) (host string, port int, ok bool) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, false
	}
	n, err := strconv.ParseUint(text, 10, 16)
	return host, int(n), err == nil
}

// checkListen checks an address to listen on. An empty host means every address.
func (f *validator) checkListen(key, value, example string) {
	host, _, ok := SplitAddress(value)
	if _, err := netip.ParseAddr(host); !ok || (err != nil && host != "" && host != "localhost") {
		f.add(key, "%q is not IP:port, such as %s", value, example)
	}
}

func (f *validator) checkPodAPI(c Config) {
	if c.PodAPI.Address == "" {
		return
	}
	address, err := podapi.ParseAddress(c.PodAPI.Address, c.Runtime.PodCIDR)
	if err != nil {
		f.add("podAPI.address", "%v", err)
		return
	}
	if c.PodAPI.Address == DefaultPodAPIAddress {
		return // a configuration that does not mention the API may use its port; the agent then does not offer the API
	}
	for _, a := range c.listenAddresses() {
		if addressesOverlap(a.address, netip.AddrPortFrom(address, podapi.ListenPort).String()) {
			f.add(a.key, "podAPI.address needs port %d: choose another port", podapi.ListenPort)
		}
	}
}

func isDNSName(host string) bool {
	return len(validation.IsDNS1123Subdomain(strings.ToLower(host))) == 0
}

// checkPeer checks an address to connect to, which needs a host and a port. name reports which host names are allowed.
func (f *validator) checkPeer(key, value string, name func(host string) bool, form string) {
	host, port, ok := SplitAddress(value)
	ip, err := netip.ParseAddr(host)
	switch {
	case !ok || port == 0 || (err != nil && !name(host)):
		f.add(key, "%q is not %s", value, form)
	case ip.IsUnspecified():
		f.add(key, "%q is a wildcard address, which other hosts cannot connect to: use %s", value, form)
	}
}

func (f *validator) checkPortConflicts(c Config) {
	keys := c.listenAddresses()
	for i, a := range keys {
		for _, b := range keys[:i] {
			if addressesOverlap(a.address, b.address) {
				f.add(a.key, "%s conflicts with %s %s: change one of the two ports", a.address, b.key, b.address)
			}
		}
	}
}

func addressesOverlap(a, b string) bool {
	hostA, portA, okA := SplitAddress(a)
	hostB, portB, okB := SplitAddress(b)
	return okA && okB && portA == portB && portA != 0 && (hostA == hostB || isWildcardHost(hostA) || isWildcardHost(hostB))
}

func isWildcardHost(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || (err == nil && ip.IsUnspecified())
}

// checkReachable reports addresses that the hosts of cluster.join cannot reach. With profile local, agents on one machine may use
// loopback.
func (f *validator) checkReachable(c Config) {
	if len(c.Cluster.Join) == 0 || c.Cluster.Profile == "local" {
		return
	}
	for _, a := range []struct{ key, address string }{
		{"cluster.bind", c.Cluster.Bind},
		{"cluster.advertise", c.Cluster.Advertise},
		{"api.listen", c.API.Listen},
		{"api.advertise", c.API.Advertise},
	} {
		if isLoopback(a.address) {
			f.add(a.key, "cluster.join is set, but other hosts cannot reach %s: remove %s, set it to an address that they can reach, or remove cluster.join", a.address, a.key)
		}
	}
}
