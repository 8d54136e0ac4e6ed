package traffic

import (
	"cmp"
	"net/netip"
	"slices"
)

// Pool contains the endpoints of a VIP or a port. Without Parts, a new connection goes to each
// endpoint in All with equal probability. With Parts, the kernel first chooses a part by weight,
// and then one of its endpoints with equal probability.
type Pool[T comparable] struct {
	All []T // sorted; with Parts, sorted within each part
	// Parts divide All into consecutive groups. Their number is zero, or at least two.
	Parts []Part
	// KeepsClient is the same as in Published. It is false for VIPs.
	KeepsClient bool
	// Held is set if the pool is empty, and new TCP connections wait for an endpoint.
	Held bool
}

// Part is a group of Size endpoints in a Pool. Its share of the new connections is Weight, divided
// by the sum of the weights of all parts.
type Part struct{ Size, Weight uint32 }

// pool returns the endpoints of the service. The result does not depend on the order of endpoints
// and shares, on duplicates, or on shares that receive no connections.
func (s Service) pool() Pool[netip.Addr] {
	shares := make([]Share, 0, len(s.Shares))
	for _, share := range s.Shares {
		if share.Weight > 0 && len(share.Endpoints) > 0 {
			shares = append(shares, Share{Weight: share.Weight, Endpoints: sortedUniqueAddrs(share.Endpoints)})
		}
	}
	if len(s.Shares) == 0 {
		return Pool[netip.Addr]{All: sortedUniqueAddrs(s.Endpoints)}
	}
	slices.SortFunc(shares, func(a, b Share) int {
		return cmp.Or(slices.CompareFunc(a.Endpoints, b.Endpoints, netip.Addr.Compare), cmp.Compare(a.Weight, b.Weight))
	})
	var p Pool[netip.Addr]
	for _, share := range shares {
		p.All = append(p.All, share.Endpoints...)
		if len(shares) > 1 {
			p.Parts = append(p.Parts, Part{uint32(len(share.Endpoints)), share.Weight})
		}
	}
	return p
}

// poolOn returns the endpoints that receive connections to the port p of the service's tasks: those
// that listen on this port. If no endpoint listens on it, poolOn returns all endpoints. The tasks
// then refuse the connections themselves, or accept them if they have just opened the port. The
// parameter `others` contains the endpoints that receive the connections on another port than p.
func (s Service) poolOn(p Port, others map[netip.Addr]uint16) Pool[netip.Addr] {
	numbers := map[uint16]struct{}{p.Number: {}}
	for _, number := range others {
		numbers[number] = struct{}{}
	}
	closed := make(map[netip.Addr]struct{}, len(s.Closed[p]))
	for number := range numbers {
		for _, endpoint := range s.Closed[Port{p.Protocol, number}] {
			if cmp.Or(others[endpoint], p.Number) == number {
				closed[endpoint] = struct{}{}
			}
		}
	}
	if len(closed) == 0 {
		return s.pool()
	}
	listening := func(endpoints []netip.Addr) []netip.Addr {
		return slices.DeleteFunc(slices.Clone(endpoints), func(endpoint netip.Addr) bool {
			_, is := closed[endpoint]
			return is
		})
	}
	open := Service{Endpoints: listening(s.Endpoints)}
	for _, share := range s.Shares {
		open.Shares = append(open.Shares, Share{Weight: share.Weight, Endpoints: listening(share.Endpoints)})
	}
	if pool := open.pool(); len(pool.All) > 0 {
		return pool
	}
	return s.pool()
}

// mapPool returns a copy of a pool in which each endpoint is replaced by the result of the function
// `each`.
func mapPool[T, V comparable](p Pool[T], each func(T) V) Pool[V] {
	turned := Pool[V]{Parts: p.Parts, All: make([]V, 0, len(p.All))}
	for _, one := range p.All {
		turned.All = append(turned.All, each(one))
	}
	return turned
}

func (p Pool[T]) equal(other Pool[T]) bool {
	return slices.Equal(p.All, other.All) && slices.Equal(p.Parts, other.Parts) && p.KeepsClient == other.KeepsClient && p.Held == other.Held
}

// Contains reports whether an endpoint is in the pool.
func (p Pool[T]) Contains(one T, compare func(T, T) int) bool {
	if len(p.Parts) > 0 {
		return slices.Contains(p.All, one)
	}
	_, found := slices.BinarySearchFunc(p.All, one, compare)
	return found
}

// Probabilities returns a probability for each endpoint: that a connection goes to this endpoint if
// none of the earlier endpoints in the list has received it. The last probability is 1.
func (p Pool[T]) Probabilities() []float64 {
	parts := p.Parts
	if len(parts) == 0 {
		parts = []Part{{uint32(len(p.All)), 1}}
	}
	left := 0.0 // sum of the weights of the remaining endpoints
	for _, part := range parts {
		left += float64(part.Weight)
	}
	chances := make([]float64, 0, len(p.All))
	for i, part := range parts {
		weight := float64(part.Weight)
		for n := part.Size; n > 0; n-- {
			share := weight / float64(n)
			chances = append(chances, share/left)
			weight -= share
			left -= share
		}
		if i == len(parts)-1 && part.Size > 0 {
			chances[len(chances)-1] = 1
		}
	}
	return chances
}
