package main

import "time"

// recordHead is an example of the head before a record's text.
const recordHead = "2006-01-02T15:04:05.000000000Z stdout F "

const (
	secondLen = len("2006-01-02T15:04:05.")
	stampLen  = len("2006-01-02T15:04:05.000000000Z")
)

// timestamper writes the heads of records. Records of one instant get times that are a nanosecond apart.
type timestamper struct {
	nanos  int64 // of the next record, since 1970
	second int64 // the one in head
	head   [len(recordHead)]byte
}

// set sets the time of the next record. If the clock was set back by a second or more, the time follows; for less, it continues from
// the last record's.
func (c *timestamper) set(now time.Time) {
	n := now.UnixNano()
	if behind := c.nanos - n; behind > 0 && behind < int64(time.Second) {
		return
	}
	c.nanos = n
}

// appendRecord appends one line of the file to out.
func (c *timestamper) appendRecord(out []byte, s stream, tag byte, text []byte) []byte {
	if second := c.nanos / int64(time.Second); second != c.second || c.head[0] == 0 {
		c.second = second
		time.Unix(second, 0).UTC().AppendFormat(c.head[:0], recordHead)
	}
	n := c.nanos % int64(time.Second)
	for i := stampLen - 2; i >= secondLen; i-- {
		c.head[i] = byte('0' + n%10)
		n /= 10
	}
	c.nanos++
	if s == streamStdout {
		copy(c.head[stampLen:], " stdout ")
	} else {
		copy(c.head[stampLen:], " stderr ")
	}
	c.head[len(recordHead)-2] = tag
	out = append(out, c.head[:]...)
	out = append(out, text...)
	return append(out, '\n')
}
