//go:build realhost

package networks

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// In these stories, a fleet moves from the network of eth0 to the network of eth1.

// seedName is the name of the witness in the cluster.join of a site with ordinaryHost.namedSeed.
const seedName = "door.test"

// repointNames restarts the agents with a name in cluster.join that leads to the other network.
func (s *site) repointNames() {
	container := s.awaitContainer("")
	s.restartWithRepointedName()
	s.closeFormerNetwork()

	s.awaitMove()
	s.keepsContainer(container)
}

// editSeeds changes cluster.join while the agents run.
func (s *site) editSeeds() {
	container := s.awaitContainer("")
	s.setSeed(s.witness.UplinkAddress())

	s.awaitMove()
	s.closeFormerNetwork()
	s.keepsContainer(container)
}

// mistypeSeed gives the agents a seed in the other network at which no host answers.
func (s *site) mistypeSeed() {
	s.setSeed(netip.MustParseAddr("198.18.0.99"))
	s.stayQuiet(25 * time.Second)
	s.setSeed(s.witness.Address)
}

// Release 1.4.0 ignores where a name leads. The upgrade moves no host that works, and the hosts move when they have to.
func TestRealFleetThatHasMissedItsMove(t *testing.T) {
	t.Parallel()
	s := newSite(t, ordinaryHost{namedSeed: true, release: "e12775ba"})
	s.Timeout = 4 * time.Minute
	container := s.awaitContainer("")
	s.restartWithRepointedName()
	s.expectService("with the earlier release")

	for _, h := range s.Hosts {
		s.Must(h.Install(labtest.Programs(t)))
		s.Must(h.Restart(t.Context()))
	}
	s.stayQuiet(12 * time.Second)
	s.expectService("after the upgrade")

	s.closeFormerNetwork()
	s.awaitMove()
	s.expectService("after the move")
	s.keepsContainer(container)
}

func (s *site) restartWithRepointedName() {
	s.T.Helper()
	for _, h := range s.Hosts {
		s.Must(h.Stop())
	}
	s.seedAddress.Store(s.witness.UplinkAddress())
	for _, h := range s.Hosts {
		s.Must(h.Start(s.T.Context()))
	}
}

// setSeed edits the configuration files, which the agents watch.
func (s *site) setSeed(seed netip.Addr) {
	s.T.Helper()
	for _, h := range s.Hosts {
		s.Must(h.Configure(func(config map[string]any) {
			config["cluster.join"] = []string{netip.AddrPortFrom(seed, 9745).String()}
		}))
	}
}

// closeFormerNetwork leaves the hosts their former addresses.
func (s *site) closeFormerNetwork() {
	s.T.Helper()
	for _, h := range s.Hosts {
		s.shellOn(h, "iptables -I INPUT -d $ADDRESS ! -i lo -j DROP")
	}
}

// awaitMove waits until each host shows both Nodes as ready in the other network. It restarts the agents as systemd does.
func (s *site) awaitMove() {
	s.T.Helper()
	began := time.Now()
	s.Eventually("the hosts have moved", func() error {
		time.Sleep(500 * time.Millisecond) // each poll starts programs
		for _, h := range s.Hosts {
			s.restartIfExited(h)
		}

		for _, h := range s.Hosts {
			if err := s.showsMovedNodes(h); err != nil {
				return err
			}
		}
		return nil
	})
	s.T.Logf("the hosts have moved after %s", since(began))

	s.address = s.subject.UplinkAddress()
	for _, h := range s.Hosts {
		s.expectedExits[h] = addressChanges(h)
	}
}

func (s *site) showsMovedNodes(h *lab.Host) error {
	out, err := s.Try(h, "", "get", "nodes", "-o", addressesAndReadiness)
	for _, node := range s.Hosts {
		want := fmt.Sprintf("%s=%s,True\n", node.Name, node.UplinkAddress())
		if err != nil || !strings.Contains(out, want) {
			return fmt.Errorf("%s does not show %q: %v\n%s", h.Name, want, err, out)
		}
	}
	return nil
}

// addressChanges returns how often a host's agent has exited to change its address.
func addressChanges(h *lab.Host) int { return strings.Count(h.Log(), "address changed") }
