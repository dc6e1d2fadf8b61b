//go:build linux

package main

import (
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// interceptSyncs makes the syncs of this thread's future children wait for the returned listener:
// see seccomp_unotify(2). Unlike a preloaded library, that works for a server in any language.
func interceptSyncs() (int, error) {
	const ifEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // The number of the call.
		{Code: ifEqual, K: unix.SYS_FSYNC, Jt: 3},
		{Code: ifEqual, K: unix.SYS_FDATASYNC, Jt: 2},
		{Code: ifEqual, K: unix.SYS_SYNCFS, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, fmt.Errorf("cannot intercept syncs, which needs Linux 5.19: %w", errno)
	}
	// This makes the handover cheaper from Linux 6.6, and fails before.
	unix.IoctlSetInt(int(listener), unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
	return int(listener), nil
}

// serveSyncs counts the syncs of one node, and lets each proceed when it is due.
// Their delays overlap.
func (s *site) serveSyncs(listener int) {
	defer unix.Close(listener)
	ioctl := func(request uintptr, argument unsafe.Pointer) unix.Errno {
		for {
			if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), request, uintptr(argument)); errno != unix.EINTR {
				return errno
			}
		}
	}
	type call struct {
		id  uint64
		due int64
	}
	var waiting []call
	var nextStart int64
	for {
		for ; len(waiting) > 0 && waiting[0].due <= now(); waiting = waiting[1:] {
			response := struct {
				id, value    uint64
				errno, flags uint32
			}{id: waiting[0].id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&response))
		}
		// Go's own timers can be a millisecond late.
		timeout := unix.NsecToTimespec(int64(time.Hour))
		if len(waiting) > 0 {
			timeout = unix.NsecToTimespec(max(waiting[0].due-now(), 0))
		}
		poll := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if unix.Ppoll(poll, &timeout, nil); poll[0].Revents&unix.POLLHUP != 0 {
			return
		}
		var notice [10]uint64 // A seccomp_notif, which begins with its id.
		if poll[0].Revents&unix.POLLIN == 0 || ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&notice)) != 0 {
			continue
		}
		s.syncs.Add(1)
		next := call{id: notice[0]}
		if s.isSlow.Load() {
			start := max(now(), nextStart)
			next.due, nextStart = start+int64(*syncDelay), start+int64(time.Second)/int64(*syncRate)
		}
		waiting = append(waiting, next)
	}
}
