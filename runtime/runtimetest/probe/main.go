// Probe is the process of benchmark containers. "probe FILE" first appends its start time, in Unix nanoseconds, as a line to FILE. On
// SIGTERM it appends the negated time and exits. "probe FILE ADDRESS" also accepts and closes connections on ADDRESS.
package main

import (
	"fmt"
	"net"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

func main() {
	if err := run(time.Now()); err != nil {
		fmt.Fprintln(os.Stderr, "probe:", err)
		os.Exit(1)
	}
}

func run(started time.Time) error {
	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM)
	err := write(os.Args[1], started.UnixNano())
	if err == nil && len(os.Args) > 2 {
		err = serve(os.Args[2])
	}
	if err != nil {
		return err
	}
	<-end
	return write(os.Args[1], -time.Now().UnixNano())
}

func serve(address string) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_ = conn.Close()
		}
	}()
	return nil
}

func write(path string, nanoseconds int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	if _, err := f.WriteString(strconv.FormatInt(nanoseconds, 10) + "\n"); err != nil {
		return err
	}
	return f.Close()
}
