package statuscmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	goruntime "runtime"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
)

const (
	// smallFleet is the number of hosts up to which a bundle has the pods and events of all hosts.
	smallFleet = 100
	// collectTimeout bounds one request, and maxCollected its response, in bytes.
	collectTimeout = 90 * time.Second
	maxCollected   = 128 << 20
)

// collector fetches the content of a support bundle.
type collector struct {
	supportOptions
	factory  cmdutil.Factory
	client   rest.Interface
	bundle   *bundle
	progress io.Writer
}

func newCollector(f cmdutil.Factory, o supportOptions, b *bundle, progress io.Writer) (*collector, error) {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	return &collector{supportOptions: o, factory: f, client: client.CoreV1().RESTClient(), bundle: b, progress: progress}, nil
}

// collect fills the bundle. It fails only if it cannot list the nodes or the Secrets. The order matters: the redactor must learn the
// credentials in Secrets, ConfigMaps and pod specs before it gets the messages and logs that may quote them.
func (c *collector) collect(ctx context.Context) error {
	nodes, err := listAll[corev1.Node](ctx, c, "nodes.json", "/api/v1/nodes", nil)
	if err != nil {
		return err
	}
	if err := c.learnCredentials(ctx); err != nil {
		return fmt.Errorf("cannot read the Secrets and ConfigMaps to remove their values from the archive: %w", err)
	}
	c.addList(ctx, "daemonsets.json", "/apis/apps/v1/daemonsets", nil)
	c.addList(ctx, "jobs.json", "/apis/batch/v1/jobs", nil)
	status := c.fetchStatus(ctx, nodes)
	hosts := c.chooseHosts(nodes, status)
	isSmall := len(nodes) <= smallFleet
	fmt.Fprintf(c.progress, "Collecting from %d of %s...\n", len(hosts), cli.Pluralize(len(nodes), "host"))
	if isSmall {
		c.addList(ctx, "pods.json", "/api/v1/pods", nil)
		c.addList(ctx, "events.json", "/api/v1/events", nil)
	} else {
		c.bundle.note("The fleet has more than %d hosts, so the archive contains pods and events only for the hosts in hosts/.", smallFleet)
	}
	c.forEachHost(hosts, func(host string) { c.addHost(ctx, host, !isSmall) })
	c.bundle.addJSON("nodes.json", map[string]any{"apiVersion": "v1", "kind": "NodeList", "items": nodes})
	c.addVersions(nodes)
	var text bytes.Buffer
	if !c.bundle.failed("status.txt", printStatus(status, &text)) {
		c.bundle.add("status.txt", text.Bytes())
	}
	c.bundle.addJSON("status.json", status)
	return nil
}

func (c *collector) learnCredentials(ctx context.Context) error {
	secrets, err := listAll[corev1.Secret](ctx, c, "redaction", "/api/v1/secrets", nil)
	if err != nil {
		return err
	}
	hasValues := false
	for _, secret := range secrets {
		for _, value := range secret.Data {
			c.bundle.redactor.LearnSecret(string(value))
			hasValues = hasValues || len(value) > 0
		}
	}
	if len(secrets) > 0 && !hasValues {
		c.bundle.failed("redaction", errors.New("only an admin can read Secrets, so messages that quote a Secret may still contain it"))
	}
	configMaps, err := listAll[corev1.ConfigMap](ctx, c, "redaction", "/api/v1/configmaps", nil)
	for _, configMap := range configMaps {
		for _, text := range configMap.Data {
			c.bundle.redactor.LearnText(text)
		}
	}
	return err
}

// fetchStatus returns the fleet's status or, after an error, that of the hosts alone.
func (c *collector) fetchStatus(ctx context.Context, nodes []corev1.Node) *report.Status {
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	status, err := fetchStatus(ctx, c.factory, false)
	if c.bundle.failed("the status of DaemonSets", err) {
		return report.Build(report.Input{Nodes: nodes})
	}
	return status
}

func (c *collector) addVersions(nodes []corev1.Node) {
	var text bytes.Buffer
	fmt.Fprintf(&text, "picket %s on %s/%s\n\n", c.version, goruntime.GOOS, goruntime.GOARCH)
	rows := []string{"HOST\tPICKETD\tRUNTIME\tKERNEL\tOS\tARCH"}
	for _, n := range nodes {
		i := n.Status.NodeInfo
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%s\t%s\t%s", n.Name, i.KubeletVersion, i.ContainerRuntimeVersion, i.KernelVersion, i.OSImage, i.Architecture))
	}
	if !c.bundle.failed("versions.txt", cli.PrintTable(&text, rows...)) {
		c.bundle.add("versions.txt", text.Bytes())
	}
}

func (c *collector) addList(ctx context.Context, name, path string, query url.Values) {
	items, err := listAll[json.RawMessage](ctx, c, name, path, query)
	c.addItems(name, items, err)
}

func (c *collector) addItems(name string, items []json.RawMessage, err error) {
	if !c.bundle.failed(name, err) {
		c.bundle.addJSON(name, map[string]any{"apiVersion": "v1", "kind": "List", "items": items})
	}
}

// listAll returns the items of all pages of a list. what is the subject of warnings.
func listAll[T any](ctx context.Context, c *collector, what, path string, query url.Values) ([]T, error) {
	items := []T{}
	for next := ""; ; {
		request := c.newRequest(what, query).AbsPath(path).Param("limit", "500").Param("continue", next)
		content, err := readResponse(ctx, maxCollected, request.Stream)
		if err != nil {
			return nil, err
		}
		var page struct {
			Metadata metav1.ListMeta `json:"metadata"`
			Items    []T             `json:"items"`
		}
		if err := json.Unmarshal(content, &page); err != nil {
			return nil, err
		}
		items, next = append(items, page.Items...), page.Metadata.Continue
		if next == "" {
			return items, nil
		}
	}
}

// newRequest returns a GET request whose warnings count as missing data: agents warn when a response is incomplete.
func (c *collector) newRequest(what string, query url.Values) *rest.Request {
	request := c.client.Get().SetHeader("Accept", "application/json").WarningHandler(warningFunc(func(text string) { c.bundle.failed(what, errors.New(text)) }))
	for name := range query {
		request.Param(name, query.Get(name))
	}
	return request
}

type warningFunc func(text string)

func (f warningFunc) HandleWarningHeader(_ int, _, text string) { f(text) }

// readResponse reads a response of at most limit bytes within collectTimeout.
func readResponse(ctx context.Context, limit int, open func(context.Context) (io.ReadCloser, error)) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	body, err := open(ctx)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	content, err := io.ReadAll(io.LimitReader(body, int64(limit)+1))
	if len(content) > limit {
		return nil, fmt.Errorf("the response has more than %d MiB", limit>>20)
	}
	return content, err
}
