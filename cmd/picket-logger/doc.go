// Picket-logger writes the output of one container to its log file. A containerd shim starts it (log URI
// binary:///path/picket-logger?path=...&attach=...), so it outlives the agent. It reads the container's stdout on descriptor 3 and
// its stderr on 4, writes one byte to 5 and closes it when ready, and ends at end of file. Arguments are key and value, any order:
//
//	path       the log file, which is created with its directory
//	max-size   bytes; the file is rotated before it becomes larger than that (10485760)
//	max-files  files kept in all, the current one included (5)
//	attach     the socket at which clients get the output as it is read; "" for none
//	tty        true: the container has a terminal, and all its output is stdout (false)
//	stdin      true: users may type to it (false)
//
// Because the logger outlives the agent that caused its start, the two may be of different releases. So options and kinds of messages are
// only ever added, and the older side ignores those that it does not know. "picket-logger --format" prints the number of the last addition
// that this logger knows. The first release's logger refuses unknown options, so there this call fails.
//
// # Format
//
// The file is in CRI format, "2026-01-02T15:04:05.000000001Z stdout F text", as containerd's CRI plugin writes it. Lines over
// 16 KiB are cut into records tagged P, the last of them F. A "\r" before the "\n" is removed. Text after the last newline is written as
// P at end of file. Each line has a later time than the one before, unless the clock was set back by a second or more: log shippers may
// drop equal lines with equal times.
//
// # Rotation
//
// A full file is renamed as the kubelet does, 0.log to 0.log.20260102-150405 (UTC), and no line is lost meanwhile. Each name has a
// later time than the one before: if the second is taken, or the clock was set back, the next free second is used. All rotated files but
// the newest are compressed to 0.log.20260102-150405.gz, with the time of their last line as modification time. A child process does
// that, at the lowest priority. A line of several records is not split over two files, unless it is longer than an eighth of max-size.
//
// # When the log cannot be written
//
// A full or read-only disk never blocks the container: its lines are read, dropped and counted. As soon as writing works again, the logger
// adds a line with their number. The rest of a failed write is cut off. Half a record that a killed logger left is completed with a
// newline, or cut off if its head is not complete. A log that was removed is created again.
//
// # Signals
//
// The shim sends SIGTERM when the container is deleted. The logger then reads on until end of file, but at most 2 seconds, because a stray
// process may keep the pipes open. SIGINT and SIGHUP are ignored. If the logger is killed, no other process can take over the pipes, and
// all further output is lost. So the agent monitors the logger, and restarts the container in that case.
//
// # Attach
//
// A client that connects to the socket, of type SOCK_SEQPACKET, gets everything that is read from the container from then on,
// unchanged. Each message begins with a byte, 0 for stdout and 1 for stderr; later releases may add others. The logger closes the
// connection at the end of the output. The container does not wait for a slow client: output that finds no room in the socket is
// dropped, and a line on stderr says how much. Only a terminal with stdin waits, as every terminal does, until the client has read
// nothing for five seconds. Then the client is disconnected.
//
// # Reaper
//
// "picket-logger --pause" is another program: PID 1 of a pod's shared process namespace. It reaps orphans until SIGTERM or SIGINT.
//
// # Init
//
// "picket-logger --init COMMAND..." is PID 1 of a container, as with docker run --init. It runs the command, forwards signals to it, reaps
// orphans, and exits with the command's code.
package main
