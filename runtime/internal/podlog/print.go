package podlog

import (
	"bytes"
	"io"
	"time"
)

const (
	// longRecord is the size from which an incomplete record is printed at once. picket-logger's records have at most 16 KiB of text.
	longRecord = bufferSize / 2
	// maxHead bounds the head of a record, before its text, in bytes: a time with a zone, a stream, tags.
	maxHead = 64
	// logTimes is the format in which times are shown, with nine digits as in kubectl logs.
	logTimes = "2006-01-02T15:04:05.000000000Z07:00"
)

// printer turns records of CRI format into a container's output.
type printer struct {
	w         io.Writer
	o         Options
	remaining int64 // bytes of LimitBytes, if that is set
	out       []byte
	time      [maxHead]byte // buffer for the text of a time

	// midLine: the last line that was printed has not ended.
	midLine bool
	// In the middle of a record, inText is set if its text is printed, and skipping if it is not.
	inText, skipping bool
	// full: the current record ends its line.
	full bool
}

// printRecords prints the records in data. Unless final is set, it returns a short incomplete record at the end instead of printing it.
func (p *printer) printRecords(data []byte, final bool) (rest []byte, err error) {
	for len(data) > 0 {
		end := bytes.IndexByte(data, '\n')
		if end < 0 && !p.inText && !p.skipping && !final && len(data) < longRecord {
			return data, nil
		}
		piece := data
		if end >= 0 {
			piece = data[:end]
		}
		if err := p.printPiece(piece, end >= 0); err != nil {
			return nil, err
		}
		data = data[min(len(piece)+1, len(data)):]
	}
	return nil, nil
}

// printPiece prints a record or a part of it.
func (p *printer) printPiece(piece []byte, ended bool) error {
	if !p.inText && !p.skipping {
		head, text, ok := parseRecord(piece)
		p.inText = ok && p.isSelected(head)
		p.skipping = !p.inText
		p.full = head.full
		if p.inText && p.o.Timestamps && !p.midLine {
			if err := p.bufferText(head.at.AppendFormat(p.time[:0], logTimes+" ")); err != nil {
				return err
			}
		}
		piece = text
	}
	if p.inText {
		p.midLine = true
		if err := p.bufferText(piece); err != nil {
			return err
		}
		if ended && p.full {
			p.midLine = false
			if err := p.bufferText([]byte{'\n'}); err != nil {
				return err
			}
		}
	}
	if ended {
		p.inText, p.skipping = false, false
	}
	return nil
}

func (p *printer) isSelected(head recordHead) bool {
	return head.matchesStream(p.o.Stream) && !head.at.Before(p.o.Since)
}

// bufferText queues text, cut to LimitBytes.
func (p *printer) bufferText(text []byte) error {
	limited := p.o.LimitBytes > 0
	if limited && int64(len(text)) > p.remaining {
		text = text[:p.remaining]
	}
	p.remaining -= int64(len(text))
	p.out = append(p.out, text...)
	if limited && p.remaining == 0 {
		if err := p.flush(); err != nil {
			return err
		}
		return errLimit
	}
	if len(p.out) >= bufferSize/2 {
		return p.flush()
	}
	return nil
}

func (p *printer) flush() error {
	if len(p.out) == 0 {
		return nil
	}
	_, err := p.w.Write(p.out)
	p.out = p.out[:0]
	return err
}

// recordHead is the part of a record before its text: "2006-01-02T15:04:05.000000000Z stdout F ".
type recordHead struct {
	at     time.Time
	stdout bool
	full   bool
}

func (h recordHead) matchesStream(stream string) bool {
	return stream == "" || (stream == "stdout") == h.stdout
}

// parseRecord splits a record into its head and its text, as the kubelet does.
func parseRecord(record []byte) (head recordHead, text []byte, ok bool) {
	bounded := record[:min(len(record), maxHead)]
	at, rest, _ := bytes.Cut(bounded, []byte{' '})
	stream, rest, _ := bytes.Cut(rest, []byte{' '})
	tags, rest, ok := bytes.Cut(rest, []byte{' '})
	if !ok || (string(stream) != "stdout" && string(stream) != "stderr") {
		return head, nil, false
	}
	var err error
	head.at, err = time.Parse(time.RFC3339Nano, string(at))
	if err != nil {
		return head, nil, false
	}
	head.stdout = string(stream) == "stdout"
	tag, _, _ := bytes.Cut(tags, []byte{':'}) // the format allows more tags
	head.full = string(tag) != "P"
	return head, record[len(bounded)-len(rest):], true
}
