package pkicmd

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/wellknown"
)

// checkServers checks the values of --server.
func checkServers(servers []string, browser bool) error {
	if browser && len(servers) != 1 {
		return errors.New("--browser requires exactly one --server: pass the HOST:PORT of the dashboard")
	}
	for _, server := range servers {
		if err := checkServer(server); err != nil {
			return err
		}
	}
	return nil
}

// recordedDoors returns the first address of each host whose newest certificate in the authority's record is a door's, and is
// valid or may have been renewed.
func recordedDoors(dir string, now time.Time) (servers []string, err error) {
	records, err := pki.ReadIssued(dir)
	if err != nil {
		return nil, fmt.Errorf("--server is required, because the list of doors cannot be read: %w", err)
	}
	_, notRenewed := pki.ReadRenewer(dir)
	newest := map[string]pki.IssuedRecord{}
	for _, r := range records {
		if r.Kind == pki.IssuedHost {
			newest[r.Name] = r
		}
	}
	for _, name := range slices.Sorted(maps.Keys(newest)) {
		r := newest[name]
		_, addresses, _ := strings.Cut(r.Command+" ", "--address=") // of pki host, or of token create --door=NAME
		address := addresses[:max(strings.IndexAny(addresses, ", '"), 0)]
		if address != "" && !slices.Contains(strings.Fields(r.Command), "--door=false") && (notRenewed == nil || now.Before(r.NotAfter)) && len(servers) < fleetinfo.MaxDoors {
			servers = append(servers, net.JoinHostPort(address, strconv.Itoa(wellknown.APIPort)))
		}
	}
	if len(servers) == 0 {
		return nil, fmt.Errorf("--server is required, because %s lists no door with an address: pass the address of a door, such as 10.0.0.1:9746", filepath.Join(dir, pki.FileIssued))
	}
	return servers, nil
}

func serverURLs(servers []string) (urls []string) {
	for _, server := range servers {
		urls = append(urls, "https://"+server)
	}
	return urls
}
