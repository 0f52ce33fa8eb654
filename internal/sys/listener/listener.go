// Package listener inspects the process that listens on a unix socket, or is connected to one.
package listener

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// ProcessDir returns the directory of the process in /proc; "" if it cannot be found.
func ProcessDir(socket string) string {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return ""
	}
	defer conn.Close()
	peer, err := PeerOf(conn)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("/proc/%d", peer.Pid)
}

// Environment returns the variables of the process; nil if they cannot be read.
func Environment(socket string) map[string]string {
	process := ProcessDir(socket)
	if process == "" {
		return nil
	}
	text, err := os.ReadFile(process + "/environ")
	if err != nil {
		return nil
	}
	env := map[string]string{}
	for entry := range bytes.SplitSeq(text, []byte{0}) {
		name, value, _ := strings.Cut(string(entry), "=")
		env[name] = value
	}
	return env
}

// PeerOf returns the process at the other end of a connection to a unix socket.
func PeerOf(conn net.Conn) (*unix.Ucred, error) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil, err
	}

	var peer *unix.Ucred
	controlErr := raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	return peer, errors.Join(controlErr, err)
}
