package nodes

import "strings"

// maxMessage is the longest message of a condition, in bytes.
const maxMessage = 1024

// Shorten truncates a text to the maximum length of a condition's message.
func Shorten(text string) string {
	if len(text) > maxMessage {
		return strings.ToValidUTF8(text[:maxMessage], "") + "…"
	}
	return text
}

// MessageOf returns the message of a condition; "" for nil.
func MessageOf(err error) string {
	if err == nil {
		return ""
	}
	return Shorten(strings.ReplaceAll(err.Error(), "\n", "; "))
}
