// The parts of the machine that a process in lockstep with tidegate must not see.

package syscall

import (
	"internal/bytealg"
	"internal/stringslite"
	"slices"
	"unsafe"
)

// LockstepDirectory is the working directory that a server sees, because the length of the real path changes a run.
const LockstepDirectory = "/proc/self/cwd"

// LockstepIsServer reports whether the process is a server. Otherwise it is a user's program, which keeps its view of
// the machine.
func LockstepIsServer() bool {
	version, _ := Getenv("TIDEGATE_LOCKSTEP")
	return version == "2"
}

// LockstepHides reports whether a server must find this file missing, because it describes the real machine.
func LockstepHides(path string) bool {
	describesMachine := stringslite.HasPrefix(path, "/proc/") || stringslite.HasPrefix(path, "/sys/")
	return describesMachine && !stringslite.HasPrefix(path, LockstepDirectory) && LockstepIsServer()
}

// lockstepReadDirectory is Getdents with the entries sorted by name. Callers allocate the names in this order, and the
// addresses of allocations affect a run.
func lockstepReadDirectory(fd int, buffer []byte) (int, error) {
	length, err := Getdents(fd, buffer)
	if length <= 0 {
		return length, err
	}
	var entries [][]byte
	for unread := slices.Clone(buffer[:length]); len(unread) > 0; {
		size, _ := direntReclen(unread)
		entries = append(entries, unread[:size])
		unread = unread[size:]
	}
	// A name ends with a zero byte, so the padding after it never decides.
	const nameOffset = unsafe.Offsetof(Dirent{}.Name)
	slices.SortFunc(entries, func(first, second []byte) int {
		return bytealg.Compare(first[nameOffset:], second[nameOffset:])
	})
	written := 0
	for _, entry := range entries {
		written += copy(buffer[written:], entry)
	}
	return length, nil
}
