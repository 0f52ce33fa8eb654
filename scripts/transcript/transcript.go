// Package transcript plays shell sessions and records their output, which tests compare with the session file.
//
// A session is a txtar archive. Its comment is the terminal's content: "$ " and a command, then the command's stdout and stderr, and "exit
// status 1" if it failed. The archive's files exist while the commands run. Values that vary between runs, such as ages and addresses, are
// replaced by placeholders in capitals.
package transcript

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/txtar"
)

// prompt begins a command's line.
const prompt = "$ "

// commandTimeout is how long one command may take.
const commandTimeout = 90 * time.Second

// Play runs a session's commands in a directory with the given environment, and returns the session with the actual output.
func Play(ctx context.Context, session []byte, dir string, env []string) ([]byte, error) {
	archive := txtar.Parse(session)
	if err := txtar.Write(archive, dir); err != nil {
		return nil, err
	}
	var played bytes.Buffer
	for line := range strings.Lines(string(archive.Comment)) {
		command, ok := strings.CutPrefix(line, prompt)
		if !ok {
			continue
		}
		played.WriteString(line)
		if strings.HasPrefix(command, "#") {
			continue
		}
		output, err := run(ctx, command, dir, env)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", strings.TrimSpace(command), err)
		}
		played.WriteString(output)
	}
	archive.Comment = played.Bytes()
	return txtar.Format(archive), nil
}

// run returns what a command prints.
func run(ctx context.Context, command, dir string, env []string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.Dir, cmd.Env = dir, append(env, "PWD="+dir)
	cmd.WaitDelay = time.Second // background processes may keep the output open
	out, err := cmd.CombinedOutput()
	output := Normalize(string(out))
	if output != "" && !strings.HasSuffix(output, "\n") {
		output += "\n"
	}
	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		return output + "did not end\n", nil
	case errors.As(err, &exit):
		return output + exit.Error() + "\n", nil
	}
	return output, err
}

// Sessions returns the session files of a directory, sorted by name.
func Sessions(dir string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.txtar"))
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("no session is in %s: %w", dir, os.ErrNotExist)
	}
	return files, err
}
