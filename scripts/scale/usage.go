package main

import (
	"slices"
	"time"
)

// usage has the counters of every process of a fleet at one time, or their increase over a period.
type usage struct {
	at      time.Time
	seconds float64 // the length of the period

	cpu, bytes, packets, datagrams, failures []float64
}

func readUsage(processes []*process) usage {
	u := usage{at: time.Now()}
	for _, p := range processes {
		p.readLog()
		size, packets := p.sent()
		u.cpu, u.bytes, u.packets = append(u.cpu, p.cpu().Seconds()), append(u.bytes, size), append(u.packets, packets)
		u.datagrams = append(u.datagrams, snmpValue(p.read("net/snmp"), "Udp:", "OutDatagrams"))
		u.failures = append(u.failures, float64(p.failures))
	}
	return u
}

func (u usage) since(before usage) usage {
	return usage{
		at: u.at, seconds: u.at.Sub(before.at).Seconds(),
		cpu: subtract(u.cpu, before.cpu), bytes: subtract(u.bytes, before.bytes), packets: subtract(u.packets, before.packets),
		datagrams: subtract(u.datagrams, before.datagrams), failures: subtract(u.failures, before.failures),
	}
}

// rate returns the mean of one of the period's counters, per host and second.
func (u usage) rate(values []float64) float64 { return sum(values) / float64(len(values)) / u.seconds }

func subtract(a, b []float64) []float64 {
	result := slices.Clone(a)
	for i := range b {
		result[i] -= b[i]
	}
	return result
}

func scaled(values []float64, factor float64) []float64 {
	result := slices.Clone(values)
	for i := range result {
		result[i] *= factor
	}
	return result
}
