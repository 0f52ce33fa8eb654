package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/file"
)

// maxKubeconfig limits what is read as a kubeconfig, which has about 2 kB for each context.
const maxKubeconfig = 4 << 20

// fleetEntry is one context of a kubeconfig, with the content of the files that it refers to.
type fleetEntry struct {
	context *clientcmdapi.Context
	cluster *clientcmdapi.Cluster
	user    *clientcmdapi.AuthInfo
}

// readFleetEntry reads a context of a kubeconfig, by default the current one. The path "-" means stdin, if that is not nil. It refuses the
// kubeconfig of a Kubernetes cluster.
func readFleetEntry(path string, stdin io.Reader, context string) (*fleetEntry, error) {
	config, err := loadKubeconfig(path, stdin)
	if err != nil {
		return nil, fmt.Errorf("cannot read a kubeconfig from %s: %w", path, err)
	}
	config.CurrentContext = cmp.Or(context, config.CurrentContext)
	if err = clientcmdapi.MinifyConfig(config); err == nil {
		err = clientcmdapi.FlattenConfig(config)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w; use a kubeconfig from picket pki user, and if it has several contexts, select one with --context", path, err)
	}
	e := &fleetEntry{context: config.Contexts[config.CurrentContext]}
	e.cluster, e.user = config.Clusters[e.context.Cluster], config.AuthInfos[e.context.AuthInfo]
	if e.cluster == nil || e.user == nil || (!hasFleetRole(e.user.ClientCertificateData) && !e.logsInToFleet()) {
		return nil, fmt.Errorf("%s: context %q has no certificate of a picket user, and may belong to a Kubernetes cluster: use a kubeconfig from picket pki user",
			path, config.CurrentContext)
	}
	return e, nil
}

// logsInToFleet reports whether the entry is from picket pki oidc.
func (e *fleetEntry) logsInToFleet() bool {
	return e.cluster.Extensions[pki.ExtensionDoors] != nil && (e.user.Exec != nil || e.user.TokenFile != "")
}

func loadKubeconfig(path string, stdin io.Reader) (*clientcmdapi.Config, error) {
	if path != "-" || stdin == nil {
		if err := CheckFileSize(path); err != nil {
			return nil, err
		}
		return clientcmd.LoadFromFile(path)
	}
	text, err := io.ReadAll(io.LimitReader(stdin, maxKubeconfig))
	if err != nil {
		return nil, err
	}
	return clientcmd.Load(text)
}

func hasFleetRole(certificate []byte) bool {
	leaf, err := pki.Pair{Cert: certificate}.Leaf()
	return err == nil && slices.ContainsFunc(leaf.Subject.Organization, func(o string) bool { return strings.HasPrefix(o, "picket:") })
}

// UpdateConfigFile changes the configuration file, and creates it if needed. Unlike kubectl it replaces the file atomically, because the
// file may have the only copies of keys.
func UpdateConfigFile(path string, change func(*clientcmdapi.Config) error) error {
	if path == "" {
		return errors.New("cannot locate the configuration file without a home directory: pass a file with --kubeconfig")
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target // keep the link
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	lock, err := file.TryLockDir(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("cannot lock %s: %w", path, err)
	}
	defer lock.Close()
	config, err := clientcmd.LoadFromFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		config = clientcmdapi.NewConfig()
	} else if err != nil {
		return fmt.Errorf("cannot read %s: %w; fix or remove the file", path, err)
	}
	if err := change(config); err != nil {
		return err
	}
	text, err := clientcmd.Write(*config)
	if err != nil {
		return err
	}
	return file.Replace(path, text, 0o600)
}

// removeContext removes a context, and its cluster and user unless another context refers to them.
func removeContext(config *clientcmdapi.Config, name string) {
	removed := config.Contexts[name]
	if removed == nil {
		return
	}
	delete(config.Contexts, name)
	others := slices.Collect(maps.Values(config.Contexts))
	if !slices.ContainsFunc(others, func(c *clientcmdapi.Context) bool { return c.Cluster == removed.Cluster }) {
		delete(config.Clusters, removed.Cluster)
	}
	if !slices.ContainsFunc(others, func(c *clientcmdapi.Context) bool { return c.AuthInfo == removed.AuthInfo }) {
		delete(config.AuthInfos, removed.AuthInfo)
	}
}

// noContextError explains that the configuration file lacks a context. name is "" if none is selected.
func noContextError(path string, config *clientcmdapi.Config, name string) error {
	known := strings.Join(slices.Sorted(maps.Keys(config.Contexts)), ", ")
	switch {
	case known == "":
		return fmt.Errorf("%s has no contexts: add a fleet with picket config add FILE", path)
	case name == "":
		return fmt.Errorf("%s has no current context: select one of %s with picket config use-context NAME", path, known)
	}
	return fmt.Errorf("%s has no context %q; its contexts are: %s", path, name, known)
}
