// Package hostport finds the sockets that listen on the host's ports, and decides whether a published port takes their traffic.
package hostport

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"strconv"
	"strings"
)

// Listener is a TCP socket that accepts connections, or a UDP socket that is not connected.
type Listener struct {
	Protocol string // "tcp" or "udp"
	Address  netip.AddrPort
	Inode    string
}

// Relation is the effect of a published port on a listener.
type Relation int

const (
	// Unrelated: the listener has another protocol, port or address.
	Unrelated Relation = iota
	// Beside: the port is published on all addresses, and the listener has a loopback address. It must keep its clients.
	Beside
	// Conflict: the published port takes the listener's traffic.
	Conflict
)

// RelationTo returns the effect of a port that is published at hostIP. An empty hostIP, 0.0.0.0 and :: mean every address.
func (l Listener) RelationTo(protocol, hostIP string, port int32) Relation {
	if !strings.EqualFold(protocol, l.Protocol) || port != int32(l.Address.Port()) {
		return Unrelated
	}
	published, _ := netip.ParseAddr(hostIP)
	published = published.Unmap()
	everywhere := !published.IsValid() || published.IsUnspecified()
	switch own := l.Address.Addr(); {
	case everywhere && own.IsLoopback():
		return Beside
	case everywhere, own == published, own == netip.IPv6Unspecified(): // a socket on :: usually accepts IPv4 too
		return Conflict
	case own == netip.IPv4Unspecified() && published.Is4():
		return Conflict
	}
	return Unrelated
}

// Listeners returns the listeners in the network namespace of the calling thread.
func Listeners() ([]Listener, error) {
	var all []Listener
	for _, table := range []string{"tcp", "tcp6", "udp", "udp6"} {
		list, err := readTable("/proc/thread-self/net/"+table, strings.TrimSuffix(table, "6"))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a kernel without IPv6 lacks two tables
			return nil, fmt.Errorf("cannot list the host's listening sockets: %w", err)
		}
		all = append(all, list...)
	}
	return all, nil
}

// Columns and states of the kernel's socket tables.
const (
	columnAddress = 1
	columnState   = 3
	columnInode   = 9

	stateListening   = "0A"
	stateUnconnected = "07"
)

// readTable reads the listeners of a socket table. The kernel prints TCP listeners before all connections, so it stops at the first
// connection. Package procfs would read every connection of a busy host into memory.
func readTable(path, protocol string) (list []Listener, err error) {
	table, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer table.Close()
	lines := bufio.NewScanner(table)
	lines.Scan() // the header
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		if len(fields) <= columnInode {
			return nil, fmt.Errorf("%s has the incomplete line %q", path, lines.Text())
		}
		if protocol == "tcp" && fields[columnState] != stateListening {
			break
		}
		if protocol == "udp" && fields[columnState] != stateUnconnected {
			continue
		}
		address, ok := parseAddress(fields[columnAddress])
		if !ok {
			return nil, fmt.Errorf("%s has the invalid address %q", path, fields[columnAddress])
		}
		list = append(list, Listener{Protocol: protocol, Address: address, Inode: fields[columnInode]})
	}
	return list, lines.Err()
}

// parseAddress parses "0100007F:0035". The kernel prints each four bytes of the address as a number in the processor's byte order.
func parseAddress(text string) (netip.AddrPort, bool) {
	host, digits, _ := strings.Cut(text, ":")
	words, hostErr := hex.DecodeString(host)
	port, portErr := strconv.ParseUint(digits, 16, 16)
	for i := 0; i+4 <= len(words); i += 4 {
		binary.NativeEndian.PutUint32(words[i:], binary.BigEndian.Uint32(words[i:]))
	}
	address, ok := netip.AddrFromSlice(words)
	return netip.AddrPortFrom(address.Unmap(), uint16(port)), ok && hostErr == nil && portErr == nil
}
