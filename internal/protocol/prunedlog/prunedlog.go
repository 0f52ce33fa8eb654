// Package prunedlog has what picket-logger, the agent and the client agree on to show that rotation has removed the beginning of a log.
package prunedlog

const (
	// Suffix, after the name of a log, is an empty file that the logger creates before it removes the first rotated file.
	Suffix = ".pruned"
	// Notice is the first line that the agent serves of such a log, if it is the output of a Job.
	Notice = "picket-logger: the beginning of this log was removed, because it exceeded runtime.containerLogMaxSize and containerLogMaxFiles\n"
)
