package statuscmd

import (
	"context"
	"errors"
	"io"
	"net/url"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
)

const (
	parallelHosts = 8
	// maxHostFile bounds one file of a host, in bytes.
	maxHostFile = 16 << 20
)

// chooseHosts returns the hosts that the flags select, and at most maxHosts doors and hosts with problems.
func (c *collector) chooseHosts(nodes []corev1.Node, status *report.Status) []string {
	selector, _ := labels.Parse(c.selector) // validate has checked it
	all, chosen := sets.New[string](), sets.New[string]()
	for _, n := range nodes {
		all.Insert(n.Name)
		if c.allHosts || (c.selector != "" && selector.Matches(labels.Set(n.Labels))) {
			chosen.Insert(n.Name)
		}
	}
	if c.selector != "" && chosen.Len() == 0 {
		c.bundle.failed("--selector", errors.New("no host has the labels "+c.selector))
	}
	for _, host := range c.hosts {
		chosen.Insert(host)
		if !all.Has(host) {
			c.bundle.failed("hosts/"+host, errors.New("the fleet has no such host: see picket get nodes"))
		}
	}
	notable := notableHosts(status)
	chosen = chosen.Insert(notable[:min(len(notable), c.maxHosts)]...).Intersection(all)
	if omitted := sets.New(notable...).Intersection(all).Difference(chosen).Len(); omitted > 0 {
		c.bundle.note("%d more doors or hosts with problems were omitted: increase --max-hosts, or select them with --hosts.", omitted)
	}
	if chosen.Len() < all.Len() {
		c.bundle.note("hosts/ covers %d of %d hosts: add others with --hosts, --selector or --all-hosts.", chosen.Len(), all.Len())
	}
	return sets.List(chosen)
}

// notableHosts returns the doors and the hosts with problems. It takes turns between the problems, so that a problem of thousands of hosts
// does not crowd out the other problems.
func notableHosts(status *report.Status) (hosts []string) {
	var groups [][]string
	if status.Doors != nil {
		groups = append(groups, status.Doors.Hosts)
	}
	for _, p := range status.Problems {
		groups = append(groups, p.Hosts)
	}
	seen := sets.New[string]()
	for i := 0; len(groups) > 0; i++ {
		groups = slices.DeleteFunc(groups, func(group []string) bool { return len(group) <= i })
		for _, group := range groups {
			if !seen.Has(group[i]) {
				seen.Insert(group[i])
				hosts = append(hosts, group[i])
			}
		}
	}
	return hosts
}

func (c *collector) forEachHost(hosts []string, collect func(host string)) {
	var group errgroup.Group
	group.SetLimit(parallelHosts)
	for _, host := range hosts {
		group.Go(func() error {
			if !c.bundle.isBroken() {
				collect(host)
			}
			return nil
		})
	}
	_ = group.Wait() // the bundle has the errors
}

// hostFile is a file of the bundle, with the part of pathNodes that serves it.
type hostFile struct {
	name, part string
	query      url.Values
}

// addHost adds the files of one host, with its pods and events if withObjects is set.
func (c *collector) addHost(ctx context.Context, host string, withObjects bool) {
	dir := "hosts/" + host + "/"
	files := []hostFile{{"picketd.yaml", "config", nil}, {"picketd.log", "log", url.Values{}}, {"goroutines.txt", "goroutines", nil}, {"heap.pprof", "heap", nil}}
	if c.since > 0 {
		files[1].query.Set("sinceSeconds", cli.WholeSeconds(c.since))
	}
	if c.cpuProfile > 0 {
		files = append(files, hostFile{"cpu.pprof", "cpu", url.Values{"seconds": {cli.WholeSeconds(c.cpuProfile)}}})
	}
	if withObjects {
		c.addList(ctx, dir+"pods.json", "/api/v1/pods", url.Values{"fieldSelector": {"spec.nodeName=" + host}})
		files = append(files, hostFile{"events.json", "events", nil})
	}
	for _, file := range files {
		content, err := readResponse(ctx, maxHostFile, func(ctx context.Context) (io.ReadCloser, error) {
			return cli.OpenNodePart(ctx, c.newRequest(dir+file.name, file.query), host, file.part)
		})
		if apierrors.IsServiceUnavailable(err) || apierrors.IsForbidden(err) || errors.Is(err, context.DeadlineExceeded) {
			c.bundle.failed(dir, err) // its other files would fail in the same way
			return
		}
		if !c.bundle.failed(dir+file.name, err) {
			c.bundle.add(dir+file.name, content)
		}
	}
}
