package main

import (
	"bytes"
	"io"
)

// maxLine is the length at which containerd's CRI plugin and the kubelet cut a line, in bytes of text.
const maxLine = 16 << 10

// readSize is the size of the buffer: the beginning of a line, at most maxLine+1 bytes, and the bytes of one read.
const readSize = 48 << 10

type stream int

const (
	streamStdout stream = iota
	streamStderr
)

// These are the tags of the CRI format.
const (
	tagFull    byte = 'F'
	tagPartial byte = 'P'
)

// copyLines copies r's lines to the log until r returns an error.
func copyLines(r io.Reader, log *logFile, s stream) {
	buf := make([]byte, readSize)
	held := 0 // bytes of a line whose end has not been read yet
	for {
		n, err := r.Read(buf[held:])
		rest := buf[:held+n]
		log.Lock()
		log.updateTime()
		rest = writeLines(rest, log, s)
		if err != nil && len(rest) > 0 {
			log.addRecord(s, tagPartial, rest)
			log.lines++
		}
		log.flush()
		log.Unlock()
		if err != nil {
			return
		}
		held = copy(buf, rest)
	}
}

// writeLines logs the complete lines in data and returns the rest.
func writeLines(data []byte, log *logFile, s stream) []byte {
	for {
		end := bytes.IndexByte(data, '\n')
		if end < 0 {
			break
		}
		line := bytes.TrimSuffix(data[:end], []byte("\r"))
		data = data[end+1:]
		log.addRecord(s, tagFull, splitLongLine(line, log, s))
	}
	if len(data) == maxLine+1 && data[maxLine] == '\r' {
		return data // it may be the start of "\r\n"
	}
	return splitLongLine(data, log, s)
}

// splitLongLine logs the beginning of a line that is longer than maxLine, and returns the rest.
func splitLongLine(line []byte, log *logFile, s stream) []byte {
	for len(line) > maxLine {
		log.addRecord(s, tagPartial, line[:maxLine])
		line = line[maxLine:]
	}
	return line
}
