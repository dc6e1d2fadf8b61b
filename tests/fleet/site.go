//go:build linux

package main

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// A site has the servers of one system, in a temporary directory.
type site struct {
	dir     string
	output  *os.File
	pids    []int
	running sync.WaitGroup
	isSlow  atomic.Bool
	syncs   atomic.Int64
}

func newSite() *site {
	dir, err := os.MkdirTemp("", "fleet")
	must(err)
	output, err := os.Create(filepath.Join(dir, "output"))
	must(err)
	return &site{dir: dir, output: output}
}

func (s *site) path(parts ...any) string { return filepath.Join(s.dir, fmt.Sprint(parts...)) }

func (s *site) write(name, text string) string {
	must(os.WriteFile(s.path(name), []byte(text), 0o600))
	return s.path(name)
}

func (s *site) command(env []string, name string, args ...string) *exec.Cmd {
	c := exec.Command(name, args...)
	c.Dir, c.Stdout, c.Stderr = s.dir, s.output, s.output
	c.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.dir, "LANG=C.UTF-8"}, env...)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	return c
}

// start runs a server with a disk of its own.
func (s *site) start(c *exec.Cmd) error {
	started := make(chan error)
	s.running.Go(func() {
		// The filter stays on this thread, which ends with the goroutine.
		runtime.LockOSThread()
		listener, err := interceptSyncs()
		if err == nil {
			go s.serveSyncs(listener)
			err = c.Start()
		}
		if started <- err; err == nil {
			// It is not reaped, so its id is still its own when the site closes.
			for unix.Waitid(unix.P_PID, c.Process.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
			}
		}
	})
	if err := <-started; err != nil {
		return err
	}
	s.pids = append(s.pids, c.Process.Pid)
	return nil
}

func (s *site) close() {
	for _, pid := range s.pids {
		unix.Kill(-pid, unix.SIGKILL)
	}
	s.running.Wait()
	s.output.Close()
	os.RemoveAll(s.dir)
}

func (s *site) lastOutput() []byte {
	text, _ := os.ReadFile(s.output.Name())
	return text[max(len(text)-1500, 0):]
}

func freePorts(count int) (ports []string) {
	for range count {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		must(err)
		defer listener.Close()
		ports = append(ports, strconv.Itoa(listener.Addr().(*net.TCPAddr).Port))
	}
	return ports
}

// processes has the children of each process.
type processes map[int][]int

func readProcesses() processes {
	tree := processes{}
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		text, _ := os.ReadFile(path)
		if fields := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:]); len(fields) > 1 {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			parent, _ := strconv.Atoi(string(fields[1]))
			tree[parent] = append(tree[parent], pid)
		}
	}
	return tree
}

// below returns the roots and their descendants.
func (p processes) below(roots []int) (pids []int) {
	for _, root := range roots {
		pids = append(append(pids, root), p.below(p[root])...)
	}
	return pids
}

func (p processes) without(roots []int) processes {
	rest := processes{}
	for parent, pids := range p {
		rest[parent] = slices.DeleteFunc(slices.Clone(pids), func(it int) bool { return slices.Contains(roots, it) })
	}
	return rest
}

// counters has a total for each process or thread.
type counters map[int]float64

// cpu returns the CPU seconds of the roots and their descendants.
func (p processes) cpu(roots []int) counters {
	times := counters{}
	for _, pid := range p.below(roots) {
		var t unix.Timespec
		// The clock that clock_getcpuclockid(3) returns.
		if unix.ClockGettime(int32(^pid<<3|2), &t) == nil {
			times[pid] = float64(t.Nano()) / 1e9
		}
	}
	return times
}

// readSleeps returns the voluntary context switches of each thread of the processes.
func readSleeps(pids []int) counters {
	sleeps := counters{}
	for _, pid := range pids {
		paths, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
		for _, path := range paths {
			// A thread that has just ended has no file.
			text, _ := os.ReadFile(path)
			if _, rest, ok := bytes.Cut(text, []byte("\nvoluntary_ctxt_switches:")); ok {
				thread, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
				must(err)
				sleeps[thread], err = strconv.ParseFloat(string(bytes.Fields(rest)[0]), 64)
				must(err)
			}
		}
	}
	return sleeps
}

func (c counters) since(before counters) (sum float64) {
	for id, total := range c {
		sum += total - before[id]
	}
	return sum
}
