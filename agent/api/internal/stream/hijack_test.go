package stream

import (
	"io"
	"net"
	"testing"
)

// What was said last arrives, though the client had more to say.
func TestLastWordsArrive(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.Write([]byte("input that nobody reads")); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); err != nil { // it has come
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		server := &watchedConn{Conn: conn, onClosed: func() {}, stopPolling: func() {}}
		_, _ = io.WriteString(server, "exit 5")
		ended <- server.Close()
	}()
	if got, err := io.ReadAll(client); string(got) != "exit 5" || err != nil {
		t.Errorf("%q, %v", got, err)
	}
	client.Close()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
