package imageshare

import (
	"slices"
	"time"
)

// distanceThresholds are the round trips up to which hosts count as equally far, so that they share the load: in a site, a region and a continent.
var distanceThresholds = [...]time.Duration{4 * time.Millisecond, 16 * time.Millisecond, 64 * time.Millisecond}

// Distance returns how far a host with this round trip is: 0 is near. If the time is 0, it is not known, and the host counts as far away.
func Distance(roundTrip time.Duration) int {
	if roundTrip == 0 {
		return len(distanceThresholds)
	}
	i, _ := slices.BinarySearch(distanceThresholds[:], roundTrip)
	return i
}

const (
	// pingConcurrency is how many hosts are measured at the same time, and maxPings how many for one image.
	pingConcurrency = 32
	maxPings        = 512
	// pingTimeout is how long they are waited for. Those that take longer are far away.
	pingTimeout = 100 * time.Millisecond
)

// measureRoundTrips adds the round trips that neighbours needs and gossip has not measured yet: those to the hosts of the list before the first near
// one.
func (x *Exchange) measureRoundTrips(roundTrips map[string]time.Duration, list []string) {
	isNear := func(host string) bool { return host == x.config.Node || Distance(roundTrips[host]) == 0 }
	list = list[:min(slices.IndexFunc(list, isNear), maxPings)]
	for hosts := range slices.Chunk(list, pingConcurrency) {
		if x.pingHosts(roundTrips, hosts); slices.ContainsFunc(hosts, isNear) {
			return
		}
	}
}

// pingHosts adds the round trips to hosts for which they are not known.
func (x *Exchange) pingHosts(roundTrips map[string]time.Duration, hosts []string) {
	type ping struct {
		host string
		took time.Duration // 0 after an error
	}
	pings, asked := make(chan ping, len(hosts)), 0
	for _, host := range hosts {
		if roundTrips[host] == 0 {
			asked++
			go func() {
				took, _ := x.config.Ping(host)
				pings <- ping{host, took}
			}()
		}
	}
	late := time.After(pingTimeout)
	for range asked {
		select {
		case p := <-pings:
			roundTrips[p.host] = p.took
		case <-late:
			return
		}
	}
}

// findNeighbours says where a host is: for each of the distances it names the first host of a list that is no further away, which may be the host
// itself. Hosts that are near each other name the same one, because they have the same list.
func findNeighbours(host string, list []string, roundTrips map[string]time.Duration) (names []string) {
	for i := range distanceThresholds {
		names = append(names, list[slices.IndexFunc(list, func(o string) bool { return o == host || Distance(roundTrips[o]) <= i })])
	}
	return names
}
