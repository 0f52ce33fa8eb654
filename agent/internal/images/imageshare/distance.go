package imageshare

import (
	"slices"
	"time"
)

// distanceThresholds are the round-trip times of a site, a region and a continent. Hosts below the same threshold count as equally far, so
// that they share the load.
var distanceThresholds = [...]time.Duration{4 * time.Millisecond, 16 * time.Millisecond, 64 * time.Millisecond}

// Distance returns the distance class of a round-trip time; 0 is the nearest. An unknown time (0) counts as the farthest.
func Distance(roundTrip time.Duration) int {
	if roundTrip == 0 {
		return len(distanceThresholds)
	}
	i, _ := slices.BinarySearch(distanceThresholds[:], roundTrip)
	return i
}

const (
	// pingConcurrency limits concurrent pings, and maxPings the pings for one image.
	pingConcurrency = 32
	maxPings        = 512
	// pingTimeout is how long a batch of pings may take. Slower hosts count as far away.
	pingTimeout = 100 * time.Millisecond
)

// measureRoundTrips adds the round-trip times that findNeighbours needs and gossip has not measured yet. It pings the hosts in the list up
// to the first near host.
func (x *Exchange) measureRoundTrips(roundTrips map[string]time.Duration, list []string) {
	isNear := func(host string) bool { return host == x.config.Node || Distance(roundTrips[host]) == 0 }
	list = list[:min(slices.IndexFunc(list, isNear), maxPings)]
	for hosts := range slices.Chunk(list, pingConcurrency) {
		x.pingHosts(roundTrips, hosts)
		if slices.ContainsFunc(hosts, isNear) {
			return
		}
	}
}

// pingHosts measures the missing round-trip times to hosts.
func (x *Exchange) pingHosts(roundTrips map[string]time.Duration, hosts []string) {
	type ping struct {
		host string
		took time.Duration // 0 after an error
	}
	pings, pending := make(chan ping, len(hosts)), 0
	for _, host := range hosts {
		if roundTrips[host] == 0 {
			pending++
			go func() {
				took, _ := x.config.Ping(host)
				pings <- ping{host, took}
			}()
		}
	}
	timeout := time.After(pingTimeout)
	for range pending {
		select {
		case p := <-pings:
			roundTrips[p.host] = p.took
		case <-timeout:
			return
		}
	}
}

// findNeighbours returns, for each distance class, the first host in the list that is within that distance; it may be the host itself. All
// hosts use the same list, so hosts that are near each other get the same neighbours, which identify their localities.
func findNeighbours(host string, list []string, roundTrips map[string]time.Duration) (names []string) {
	for i := range distanceThresholds {
		names = append(names, list[slices.IndexFunc(list, func(o string) bool { return o == host || Distance(roundTrips[o]) <= i })])
	}
	return names
}
