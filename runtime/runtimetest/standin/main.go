// Standin replaces every program in a runtimetest.StandIn image. /standin.json configures it for all containers of the image. With a listed
// command line, that of a probe or hook, it exits at once. Otherwise it serves the listed ports and exits with 0 on SIGTERM, or on SIGUSR1
// for an init container. It interprets no script. As "cp FROM TO" it copies FROM or, if FROM is missing, itself, for hooks that run a
// program copied from the real image.
package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// config is the content of /standin.json.
type config struct {
	Exec   [][]string       `json:"exec"`   // command lines of probes and hooks
	Listen map[int32]string `json:"listen"` // port -> http, https or udp
}

func main() {
	var o config
	data, err := os.ReadFile("/standin.json")
	if err == nil {
		err = json.Unmarshal(data, &o)
	}
	if err == nil && !slices.ContainsFunc(o.Exec, func(c []string) bool { return slices.Equal(c, os.Args) }) {
		err = run(o)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "standin:", err)
		os.Exit(1)
	}
}

func run(o config) error {
	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM, syscall.SIGUSR1)
	for port, kind := range o.Listen {
		if err := serve(port, kind); err != nil {
			return err
		}
	}
	if len(os.Args) == 3 && path.Base(os.Args[0]) == "cp" {
		if err := copyFile(os.Args[1], os.Args[2]); err != nil {
			return err
		}
	}
	fmt.Println("standin for", strings.Join(os.Args, " "))
	<-end
	return nil
}

func copyFile(from, to string) error {
	content, err := os.ReadFile(from)
	if errors.Is(err, fs.ErrNotExist) {
		content, err = os.ReadFile("/proc/self/exe")
	}
	if err != nil {
		return err
	}
	return os.WriteFile(to, content, 0o755)
}

// serve answers every HTTP request with 200, and echoes every packet. It skips a port that another container of the pod has bound, because
// all containers of the image share the configuration.
func serve(port int32, kind string) error {
	address := ":" + strconv.Itoa(int(port))
	if kind == "udp" {
		conn, err := net.ListenPacket("udp", address)
		if err == nil {
			go echo(conn)
		}
		return notTaken(err)
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return notTaken(err)
	}
	if kind == "https" {
		certificate, err := selfSigned()
		if err != nil {
			return err
		}
		listener = tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{certificate}})
	}
	go func() { _ = http.Serve(listener, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})) }()
	return nil
}

func notTaken(err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil
	}
	return err
}

func echo(conn net.PacketConn) {
	packet := make([]byte, 2048)
	for {
		n, from, err := conn.ReadFrom(packet)
		if err != nil {
			return
		}
		_, _ = conn.WriteTo(packet[:n], from)
	}
}

func selfSigned() (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	raw, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{raw}, PrivateKey: key}, err
}
