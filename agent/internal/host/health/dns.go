package health

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

const (
	dnsTimeout = 2 * time.Second
	// dnsFailures is how many checks in a row must fail, so that a restart of the DNS server's pod is not reported.
	dnsFailures = 3
)

// ClusterDNS checks that the pods' DNS servers respond.
type ClusterDNS struct {
	Servers []string // IP addresses
	Domain  string
	Port    string // "53", except in tests

	failures int
}

// Check returns an error if no server has responded in the last checks. A response that the name does not exist counts.
func (c *ClusterDNS) Check(ctx context.Context) error {
	for _, server := range c.Servers {
		if c.responds(ctx, server) {
			c.failures = 0
			return nil
		}
	}
	c.failures++
	if c.failures < dnsFailures {
		return nil
	}
	return fmt.Errorf("pods cannot resolve names, because no DNS server for %s responds at runtime.clusterDNS %s: run a DNS server at that address "+
		"(a Service's address also needs kube-proxy), or correct the key", c.Domain, strings.Join(c.Servers, ", "))
}

func (c *ClusterDNS) responds(ctx context.Context, server string) bool {
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(server, c.Port))
	}}
	_, err := resolver.LookupTXT(ctx, "dns-version."+c.Domain+".") // Kubernetes' DNS specification requires this record
	var failed *net.DNSError
	return err == nil || (errors.As(err, &failed) && failed.IsNotFound)
}
