// Package typo finds the word that a user probably meant.
package typo

import "strings"

// maxLength is the length in bytes above which a word is not compared.
const maxLength = 64

// Nearest returns the candidate that is most similar to word, ignoring case. It needs at most maxEdits typing errors, and at most one for
// every two letters.
func Nearest(word string, candidates []string, maxEdits int) (nearest string, ok bool) {
	if len(word) > maxLength {
		return "", false
	}
	least := min(maxEdits, len(word)/2) + 1
	for _, c := range candidates {
		if max(len(word)-len(c), len(c)-len(word)) >= least {
			continue // the distance is at least that, and takes memory to compute
		}
		if d := distance(strings.ToLower(word), strings.ToLower(c)); d < least {
			nearest, least = c, d
		}
	}
	return nearest, nearest != ""
}

// distance returns how many letters must be inserted, removed, replaced or swapped with their neighbour to turn a into b.
func distance(a, b string) int {
	d := make([][]int, len(a)+1) // d[i][j] is the distance between a[:i] and b[:j]
	for i := range d {
		d[i] = make([]int, len(b)+1)
		for j := range d[i] {
			switch {
			case i == 0 || j == 0:
				d[i][j] = i + j
			case a[i-1] == b[j-1]:
				d[i][j] = d[i-1][j-1]
			default:
				d[i][j] = 1 + min(d[i-1][j], d[i][j-1], d[i-1][j-1])
				if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
					d[i][j] = min(d[i][j], 1+d[i-2][j-2])
				}
			}
		}
	}
	return d[len(a)][len(b)]
}
