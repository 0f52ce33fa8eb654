package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/term"
)

// This file applies the same limits to everything that a command reads, before kubectl or kustomize parses it.

const (
	// MaxInput is the size of all objects of a full fleet.
	MaxInput = 64 << 20
	// MaxBundle is for a backup and for Ansible's plan, which have the objects of a fleet in a longer encoding.
	MaxBundle = 4 * MaxInput
)

// ErrTooLarge is wrapped by the error for input that exceeds its size.
var ErrTooLarge = errors.New("is larger than the limit")

func tooLarge(name string, limit int) error {
	return fmt.Errorf("%s %w of %d MiB: check that it is the right file, or split it", name, ErrTooLarge, limit>>20)
}

// ReadInput reads a stream of at most limit bytes. name is for the error.
func ReadInput(name string, from io.Reader, limit int) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(from, int64(limit)+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", name, err)
	}
	if len(data) > limit {
		return nil, tooLarge(name, limit)
	}
	return data, nil
}

// ReadInputFile reads a file, a pipe or a device of at most MaxInput bytes.
func ReadInputFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return ReadInput(path, file, MaxInput)
}

// PeekFile reads a file that a command reads again later. It returns no data for a pipe, which can be read only once, nor for a file that
// cannot be read, which the command reports.
func PeekFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil || info.Mode()&fs.ModeNamedPipe != 0 {
		return nil, nil
	}
	data, err := ReadInputFile(path)
	if errors.Is(err, ErrTooLarge) {
		return nil, err
	}
	return data, nil
}

// CheckFileSize returns an error for a file or a device beyond MaxInput. It consumes nothing from a pipe or a terminal.
func CheckFileSize(path string) error {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil // the command reports it
	case info.Mode().IsRegular() && info.Size() > MaxInput:
		return tooLarge(path, MaxInput)
	case info.Mode()&fs.ModeDevice != 0 && !isTerminal(path):
		_, err = PeekFile(path)
	}
	return err
}

func isTerminal(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	return term.IsTerminal(int(file.Fd()))
}
