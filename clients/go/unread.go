package queen

import (
	"fmt"
	"maps"
	"slices"
	"sync"
)

// unreadKeptMax bounds the memory of a producer that reads no result. Further errors are counted.
const unreadKeptMax = 1000

// unread has the failures of submitted pushes that the application has not read (rule P6).
type unread struct {
	mu sync.Mutex
	// added numbers the failures. Those up to reported are no longer counted.
	added, reported uint64
	count           int
	kept            map[uint64]error
	latest          error
}

// add returns the function to call when the application reads the failure.
func (u *unread) add(err error) func() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.added++
	u.count++
	u.latest = err
	number := u.added
	if u.kept == nil {
		u.kept = map[uint64]error{}
	}
	if len(u.kept) < unreadKeptMax {
		u.kept[number] = err
	}
	return sync.OnceFunc(func() { u.remove(number) })
}

func (u *unread) remove(number uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if number > u.reported {
		u.count--
		delete(u.kept, number)
	}
}

// take returns one error for all failures, or nil if there is none, and forgets them.
func (u *unread) take() error {
	count, example := u.clear()
	if count == 0 {
		return nil
	}
	return fmt.Errorf("queen: %d of the submitted pushes failed, and nobody read the result: %w", count, example)
}

// clear returns the number of failures and one of them, and forgets them.
func (u *unread) clear() (count int, example error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	count, example = u.count, u.latest
	if len(u.kept) > 0 {
		example = u.kept[slices.Min(slices.Collect(maps.Keys(u.kept)))]
	}
	u.reported, u.count, u.kept, u.latest = u.added, 0, nil, nil
	return count, example
}
