package failover

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/sys/file"
)

// learnTimeout limits the delay of a command by the request for the list of doors.
const learnTimeout = 2 * time.Second

// Listed returns the doors of a kubeconfig's cluster, its own server first. It returns none if the cluster does not enable failover.
func Listed(cluster *clientcmdapi.Cluster) ([]fleetinfo.Door, error) {
	raw, ok := cluster.Extensions[pki.ExtensionDoors].(*apiruntime.Unknown)
	if !ok {
		return nil, nil
	}
	var extension struct{ Servers []string }
	if err := json.Unmarshal(raw.Raw, &extension); err != nil {
		return nil, fmt.Errorf("extension %s: servers must be a list of URLs, such as https://10.0.0.1:9746", pki.ExtensionDoors)
	}
	var doors []fleetinfo.Door
	for _, server := range slices.Concat([]string{cluster.Server}, extension.Servers) {
		u, err := url.Parse(server)
		if err != nil || u.Scheme != "https" || u.Host == "" || (u.Path != "" && u.Path != "/") {
			return nil, fmt.Errorf("extension %s: %q is not the URL of a door, such as https://10.0.0.1:9746: correct it, or remove the extension", pki.ExtensionDoors, server)
		}
		doors = appendNew(doors, fleetinfo.Door{Address: u.Host})
	}
	return doors, nil
}

// Enable enables failover for a cluster, unless it is enabled already or its server is not the URL of a door.
func Enable(cluster *clientcmdapi.Cluster) {
	if cluster.Extensions[pki.ExtensionDoors] != nil {
		return
	}
	if cluster.Extensions == nil {
		cluster.Extensions = map[string]apiruntime.Object{}
	}
	raw, _ := json.Marshal(map[string][]string{"servers": {cluster.Server}}) // never fails for strings
	cluster.Extensions[pki.ExtensionDoors] = &apiruntime.Unknown{Raw: raw, ContentType: apiruntime.ContentTypeJSON}
	if _, err := Listed(cluster); err != nil {
		delete(cluster.Extensions, pki.ExtensionDoors)
	}
}

// appendNew appends the doors with an address that is not in the list yet.
func appendNew(list []fleetinfo.Door, doors ...fleetinfo.Door) []fleetinfo.Door {
	for _, d := range doors {
		if d.Address != "" && !slices.ContainsFunc(list, func(o fleetinfo.Door) bool { return o.Address == d.Address }) {
			list = append(list, d)
		}
	}
	return list
}

// describe returns the name of a door in messages.
func describe(d fleetinfo.Door) string {
	if d.Name == "" {
		return d.Address
	}
	return d.Address + " (" + d.Name + ")"
}

// doorCache is a file with the doors that the fleet reported last. Without it, the doors of the kubeconfig remain.
type doorCache string

// newDoorCache returns the cache of a fleet. Two fleets may have the same name and the same private addresses, but not the same authority.
func newDoorCache(dir string, config *rest.Config) doorCache {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", config.Host, config.CAFile, config.CAData))
	return doorCache(filepath.Join(dir, "doors", fmt.Sprintf("%x.json", sum[:16])))
}

func (c doorCache) read() (doors []fleetinfo.Door) {
	text, err := os.ReadFile(string(c))
	if err != nil || json.Unmarshal(text, &doors) != nil {
		return nil
	}
	return doors
}

// update replaces the cached doors. A door that is reported without an address keeps its cached address.
func (c doorCache) update(doors []fleetinfo.Door) error {
	old := c.read()
	for i, d := range doors {
		if j := slices.IndexFunc(old, func(o fleetinfo.Door) bool { return o.Name == d.Name }); j >= 0 && d.Address == "" {
			doors[i] = old[j]
		}
	}
	if slices.Equal(old, doors) {
		return nil
	}
	text, _ := json.Marshal(doors) // never fails for strings
	if err := os.MkdirAll(filepath.Dir(string(c)), 0o700); err != nil {
		return err
	}
	return file.Replace(string(c), text, 0o600)
}

// fetchDoors asks a door for the doors of its fleet.
func fetchDoors(ctx context.Context, l link) ([]fleetinfo.Door, error) {
	ctx, cancel := context.WithTimeout(ctx, learnTimeout)
	defer cancel()
	response, err := l.get(ctx, l.RoundTripper, route.Fleet)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, errors.New(response.Status)
	}
	var info fleetinfo.Info
	if err := json.NewDecoder(io.LimitReader(response.Body, maxResponse)).Decode(&info); err != nil {
		return nil, err
	}
	return info.Doors[:min(len(info.Doors), fleetinfo.MaxDoors)], nil
}
