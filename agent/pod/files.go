package pod

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/resolvconf"
)

// hostFiles are the host's own files that pods get copies of.
type hostFiles struct{ hosts, resolvConf, resolved string }

// Pods get the real name servers of systemd-resolved, because a pod's network cannot reach its stub.
var defaultHostFiles = hostFiles{hosts: "/etc/hosts", resolvConf: resolvconf.Path, resolved: resolvconf.ResolvedPath}

// These texts match the kubelet's, so that users can search for them.
const (
	managedHosts     = "# Kubernetes-managed hosts file.\n"
	managedHostsHost = "# Kubernetes-managed hosts file (host network).\n"
	loopbackHosts    = `127.0.0.1	localhost
::1	localhost ip6-localhost ip6-loopback
fe00::0	ip6-localnet
fe00::0	ip6-mcastprefix
fe00::1	ip6-allnodes
fe00::2	ip6-allrouters
`
)

// DefaultClusterDomain is the domain of Services and pods unless another is configured.
const DefaultClusterDomain = "cluster.local"

func (r resolver) clusterDomain() string { return cmp.Or(r.host.ClusterDomain, DefaultClusterDomain) }

// maxHostname is the longest hostname that the kernel accepts, in bytes.
const maxHostname = 64

// writeFiles writes the pod's etc-hosts, hostname and resolv.conf below its directory. Running containers have these files mounted,
// so they are changed in place, and only if their content differs.
func (r resolver) writeFiles(dir string, from hostFiles) error {
	hosts, err := r.hostsFile(from)
	if err != nil {
		return err
	}
	resolvConf, err := r.resolvConf(from)
	if err != nil {
		return err
	}
	for name, content := range map[string]string{
		"etc-hosts": hosts, "resolv.conf": resolvConf, "hostname": r.hostname() + "\n",
	} {
		path := filepath.Join(dir, name)
		if hasContent(path, []byte(content)) {
			continue
		}
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			return fmt.Errorf("cannot write the pod's %s: %w", name, err)
		}
		if err := os.Chmod(path, 0o644); err != nil {
			return fmt.Errorf("cannot set the permissions of the pod's %s: %w", name, err)
		}
	}
	return nil
}

// hasContent reports whether path is a regular file with the content. It compares sizes first: a container may have written a huge file.
func hasContent(path string, content []byte) bool {
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() != int64(len(content)) {
		return false
	}
	data, err := os.ReadFile(path)
	return err == nil && bytes.Equal(data, content)
}

// hostname returns the hostname that the kernel has inside the pod: the node's with hostNetwork.
func (r resolver) hostname() string {
	if r.pod.Spec.HostNetwork {
		return r.host.Hostname
	}
	name := podHostname(r.pod)
	if domain := r.podDomain(); domain != "" && isTrue(r.pod.Spec.SetHostnameAsFQDN) {
		name += "." + domain
	}
	return name
}

// checkHostname returns an error if the hostname is longer than the kernel accepts.
func (r resolver) checkHostname() error {
	if name := r.hostname(); len(name) > maxHostname && !r.pod.Spec.HostNetwork {
		return fmt.Errorf("failed to construct FQDN from pod hostname and cluster domain, FQDN %s is too long (%d characters is the max, %d characters requested)",
			name, maxHostname, len(name))
	}
	return nil
}

// podDomain returns the domain of the pod's FQDN, "" if it has no subdomain.
func (r resolver) podDomain() string {
	if r.pod.Spec.Subdomain == "" || r.pod.Spec.HostnameOverride != nil {
		return ""
	}
	return fmt.Sprintf("%s.%s.svc.%s", r.pod.Spec.Subdomain, r.pod.Namespace, r.clusterDomain())
}

// podHostname returns the pod's hostname without a domain. Except for hostnameOverride, it is cut to the 63 characters of a DNS label.
func podHostname(pod *corev1.Pod) string {
	if name := pod.Spec.HostnameOverride; name != nil {
		return *name
	}
	name := cmp.Or(pod.Spec.Hostname, pod.Name)
	if len(name) > 63 {
		name = strings.TrimRight(name[:63], "-.")
	}
	return name
}

// hostsFile returns the content of /etc/hosts as the kubelet writes it.
func (r resolver) hostsFile(from hostFiles) (string, error) {
	var out strings.Builder
	if r.pod.Spec.HostNetwork {
		host, err := os.ReadFile(from.hosts)
		if err != nil {
			return "", fmt.Errorf("cannot read the host's hosts file: %w", err)
		}
		out.WriteString(r.unlessHidden(managedHostsHost))
		out.Write(host)
	} else {
		out.WriteString(r.unlessHidden(managedHosts) + loopbackHosts)
		names := podHostname(r.pod)
		if domain := r.podDomain(); domain != "" {
			names = names + "." + domain + "\t" + names
		}
		for _, ip := range r.ips {
			fmt.Fprintf(&out, "%s\t%s\n", ip, names)
		}
	}
	out.WriteString(r.apiHostsEntry())
	if len(r.pod.Spec.HostAliases) > 0 {
		out.WriteString("\n# Entries added by HostAliases.\n")
	}
	for _, alias := range r.pod.Spec.HostAliases {
		fmt.Fprintf(&out, "%s\t%s\n", alias.IP, strings.Join(alias.Hostnames, "\t"))
	}
	return out.String() + r.nodeHostsEntry(out.String()), nil
}

// unlessHidden returns a text that names Kubernetes, or "" if the pod must not see that.
func (r resolver) unlessHidden(text string) string {
	if r.hidesKubernetes {
		return ""
	}
	return text
}

// dns is the content of a resolv.conf.
type dns struct{ nameservers, searches, options []string }

// These are the limits of resolv.conf(5) and the kubelet. Some resolvers crash if a search path is longer than a domain name can be.
const maxNameservers, maxSearches, maxSearchLine, maxSearchPath = 3, 32, 2048, 253

// resolvConf returns the pod's resolv.conf, following dnsPolicy and dnsConfig.
func (r resolver) resolvConf(from hostFiles) (string, error) {
	d, err := r.dnsConfig(from)
	d.applyLimits()
	return d.String(), err
}

func (r resolver) dnsConfig(from hostFiles) (d dns, err error) {
	if r.pod.Spec.DNSPolicy != corev1.DNSNone {
		d, err = hostDNS(from)
		if err != nil {
			return dns{}, err
		}
	}
	return r.podDNS(d), nil
}

// podDNS applies the pod's dnsPolicy and dnsConfig to the host's configuration.
func (r resolver) podDNS(host dns) (d dns) {
	if r.pod.Spec.DNSPolicy != corev1.DNSNone {
		d = dns{slices.Clone(host.nameservers), slices.Clone(host.searches), slices.Clone(host.options)}
	}
	if r.usesClusterDNS() {
		domain, hostSearches := r.clusterDomain(), d.searches
		d = dns{searches: []string{r.pod.Namespace + ".svc." + domain, "svc." + domain, domain}, options: []string{"ndots:5"}}
		d.addConfig(&corev1.PodDNSConfig{Nameservers: r.host.ClusterDNS, Searches: hostSearches})
	}
	if extra := r.pod.Spec.DNSConfig; extra != nil {
		d.addConfig(extra)
	}
	return d
}

// usesClusterDNS follows the kubelet: ClusterFirst means Default for a pod on the host's network, and on a host without a cluster DNS.
func (r resolver) usesClusterDNS() bool {
	policy := r.pod.Spec.DNSPolicy
	return len(r.host.ClusterDNS) > 0 && (policy == corev1.DNSClusterFirstWithHostNet || (policy == corev1.DNSClusterFirst && !r.pod.Spec.HostNetwork))
}

// dnsWarnings returns the kubelet's events for entries that are left out of the pod's resolv.conf, and an event if no entry works.
func (r resolver) dnsWarnings(from hostFiles) (list []kubeEvent) {
	d, err := r.dnsConfig(from)
	if err != nil {
		return nil // it is reported when the file is written
	}
	servers, searches := len(d.nameservers), len(d.searches)
	d.applyLimits()
	warn := func(what, line string) {
		list = append(list, kubeEvent{corev1.EventTypeWarning, reasons.DNSConfigForming, what + " have been omitted, the applied " + line})
	}
	if len(d.searches) < searches {
		warn("Search Line limits were exceeded, some search paths", "search line is: "+strings.Join(d.searches, " "))
	}
	if len(d.nameservers) < servers {
		warn("Nameserver limits were exceeded, some nameservers", "nameserver line is: "+strings.Join(d.nameservers, " "))
	}
	if r.inheritsOnlyLoopback(d) {
		list = append(list, kubeEvent{corev1.EventTypeWarning, reasons.DNSConfigForming, "the pod resolves no names, because it cannot reach the " +
			"host's name server on the loopback address " + d.nameservers[0] + ": add another server to the host's /etc/resolv.conf or to the " +
			"pod's dnsConfig.nameservers, or use hostNetwork"})
	}
	return list
}

// inheritsOnlyLoopback reports whether a pod with its own network has got only name servers on the host's loopback. A pod that sets such
// an address itself runs a name server.
func (r resolver) inheritsOnlyLoopback(d dns) bool {
	setsServers := r.pod.Spec.DNSConfig != nil && len(r.pod.Spec.DNSConfig.Nameservers) > 0
	if r.pod.Spec.HostNetwork || setsServers {
		return false
	}
	isReachable := func(server string) bool { return !resolvconf.IsLoopback(server) }
	return len(d.nameservers) > 0 && !slices.ContainsFunc(d.nameservers, isReachable)
}

func hostDNS(from hostFiles) (dns, error) {
	text, err := resolvconf.Read(from.resolvConf, from.resolved)
	return parseResolvConf(text), err
}

func parseResolvConf(text string) dns {
	d := dns{nameservers: resolvconf.Servers(text)}
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		switch fields[0] {
		case "search", "domain":
			d.searches = searchPaths(fields[1:]) // the last one counts
		case "options":
			for _, option := range fields[1:] {
				d.setOption(option)
			}
		}
	}
	return d
}

// searchPaths returns the paths that a resolver can use. systemd-resolved writes "search ." for none, and the resolver in Alpine's
// images fails on it.
func searchPaths(list []string) (paths []string) {
	for _, path := range list {
		if path != "." {
			paths = append(paths, strings.TrimSuffix(path, "."))
		}
	}
	return paths
}

// setOption appends an option and removes an earlier one of the same name.
func (d *dns) setOption(option string) {
	name, _, _ := strings.Cut(option, ":")
	d.options = slices.DeleteFunc(d.options, func(old string) bool {
		was, _, _ := strings.Cut(old, ":")
		return was == name
	})
	d.options = append(d.options, option)
}

func (d *dns) addConfig(extra *corev1.PodDNSConfig) {
	for _, s := range extra.Nameservers {
		if !slices.Contains(d.nameservers, s) {
			d.nameservers = append(d.nameservers, s)
		}
	}
	for _, s := range extra.Searches {
		if !slices.Contains(d.searches, s) {
			d.searches = append(d.searches, s)
		}
	}
	for _, o := range extra.Options {
		if o.Value != nil && *o.Value != "" {
			d.setOption(o.Name + ":" + *o.Value)
		} else {
			d.setOption(o.Name)
		}
	}
}

// applyLimits removes the entries beyond the limits of resolvers.
func (d *dns) applyLimits() {
	d.nameservers = d.nameservers[:min(len(d.nameservers), maxNameservers)]
	d.searches = slices.DeleteFunc(slices.Clone(d.searches), func(path string) bool { return len(path) > maxSearchPath })
	d.searches = d.searches[:min(len(d.searches), maxSearches)]
	for len(strings.Join(d.searches, " ")) > maxSearchLine {
		d.searches = d.searches[:len(d.searches)-1]
	}
}

func (d dns) String() string {
	var out strings.Builder
	if len(d.searches) > 0 {
		fmt.Fprintf(&out, "search %s\n", strings.Join(d.searches, " "))
	}
	for _, s := range d.nameservers {
		fmt.Fprintf(&out, "nameserver %s\n", s)
	}
	if len(d.options) > 0 {
		fmt.Fprintf(&out, "options %s\n", strings.Join(d.options, " "))
	}
	return out.String()
}
