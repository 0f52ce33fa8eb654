//go:build hollow

// Command hollow answers for the light peers of `make scale`, which runs it in the network namespace of a lab's bridge.
package main

import (
	"flag"
	"fmt"
	"log"
	"net/netip"

	"github.com/google/uuid"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
)

func main() {
	config := cluster.HollowConfig{Vary: withOwnPod}
	flag.StringVar(&config.Dir, "lab", "", "directory of the lab")
	flag.StringVar(&config.Fleet, "fleet", "lab", "name of the fleet")
	flag.IntVar(&config.Peers, "peers", 1, "number of peers")
	flag.TextVar(&config.First, "first", netip.Addr{}, "address of the first peer")
	flag.StringVar(&config.Model, "model", "", "host whose statuses the peers repeat")
	flag.TextVar(&config.ModelAddr, "model-address", netip.Addr{}, "address of that host")
	flag.Parse()
	log.Fatal(cluster.RunHollow(config))
}

// withOwnPod gives the pod in a status another uid, and so another name. It leaves other statuses as they are.
func withOwnPod(body []byte, peer int) []byte {
	s, err := daemonset.DecodeStatus(body)
	if err != nil || !s.HasPod {
		return body
	}
	s.PodUID = types.UID(uuid.NewSHA1(uuid.Nil, fmt.Append(nil, s.PodUID, peer)).String())
	return s.Encode()
}
