// Package reasons has the words by which programs and people recognize a condition, an event or a state. Code writes and compares these
// constants, never their text. Each is named like its value.
//
// `make reference` generates docs/reference/reasons.md from the comments, so they are Markdown, and their links are relative to that page.
// Each file except details.go is a section of the page. The comment of its const block has the heading, and may have an introduction.
//
// The comment of a constant consists of fields. A field begins on a new line with its label:
//
//	Appears as: where users see the reason
//	Cause: what has happened
//	Fix: what to do
//
// "Shares the fix of: NAME" can replace the fix. The page then lists the reason in the entry NAME. A constant without a comment is only a
// detail of another reason, which names it in "Appears as".
//
// Some sections are tables. Their labels are the headings of the columns, and a constant without a comment joins the row above it.
//
// A constant named _ documents a word that another package declares, such as a taint of Kubernetes.
package reasons
