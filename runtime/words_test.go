package runtime

import (
	"io"
	"net"
	"strings"
	"testing"
)

// What the shim starts a logger with may only grow: the logger that is installed may be an older one. The first release's refuses options
// that it does not know.
func TestWordsToTheLogger(t *testing.T) {
	r := &Runtime{cfg: Config{RunDir: "/run/picket", LoggerPath: "/usr/local/bin/picket-logger", LogMaxBytes: 10 << 20, LogMaxFiles: 5}}
	const want = "binary:///usr/local/bin/picket-logger?attach=%2Frun%2Fpicket%2Fattach%2F2c70e12b7a0646f9.out&max-files=5&max-size=10485760&path=%2Fx%2F0.log&stdin=false&tty=true"
	if got := r.cfg.logURI("key", ContainerConfig{LogPath: "/x/0.log", TTY: true}); got != want {
		t.Errorf("a logger is started with\n%s\nnot\n%s", got, want)
	}
}

// messages are what a logger sends, one a read.
type messages struct {
	net.Conn
	rest []string
}

func (m *messages) Read(b []byte) (int, error) {
	if len(m.rest) == 0 {
		return 0, io.EOF
	}
	n := copy(b, m.rest[0])
	m.rest = m.rest[1:]
	return n, nil
}

func TestWordsOfTheLogger(t *testing.T) {
	var stdout, stderr strings.Builder
	said := &messages{rest: []string{"\x00out", "\x01err", "\x02of a later release", "\x00put"}}
	if err := copyMessages(said, AttachConfig{Stdout: &stdout, Stderr: &stderr}); err != nil {
		t.Fatal(err)
	}
	if stdout.String() != "output" || stderr.String() != "err" {
		t.Errorf("stdout %q, stderr %q", &stdout, &stderr)
	}
}
