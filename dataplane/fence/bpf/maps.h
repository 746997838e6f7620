// SPDX-License-Identifier: Apache-2.0
//
// The maps. src/layout.rs has the same numbers, and checks them against the loaded object.

// IPv4 is ::ffff:a.b.c.d.
struct address {
	u32 word[4];
};

// The slot of each VIP.
struct {
	FIELD(type, MAP_HASH);
	FIELD(max_entries, 32768);
	struct address *key;
	u32 *value;
} vips SEC(".maps");

// A copy of `vips` with a key of four bytes, which the kernel hashes three times as fast. Of VIPs
// with the same short key it has the first.
struct vip {
	struct address address;
	u32 slot;
};

struct {
	FIELD(type, MAP_HASH);
	FIELD(map_flags, NO_PREALLOC);
	FIELD(max_entries, 32768);
	u32 *key;
	struct vip *value;
} short_keys SEC(".maps");

// A bit for each hash of a short key, set if a VIP has that hash. It spares nearly all other
// traffic every lookup.
struct prefilter {
	u8 bits[8192];
};

struct {
	FIELD(type, MAP_ARRAY);
	FIELD(max_entries, 1);
	u32 *key;
	struct prefilter *value;
} prefilter SEC(".maps");

// By the interface's index. Each link may have its own fe80::1, and the zone tells which is meant:
// such a VIP has it in word 1 of its key, which is 0 in the address.
struct {
	FIELD(type, MAP_HASH);
	FIELD(max_entries, 32768);
	u32 *key;
	u32 *value;
} zones SEC(".maps");

// By slot, in nanoseconds of CLOCK_BOOTTIME.
struct {
	FIELD(type, MAP_HASH);
	FIELD(max_entries, 32768);
	u32 *key;
	u64 *value;
} deadlines SEC(".maps");

// The VIPs that are not bound here, so that packets to them can only be forwarded.
struct transit {
	// The index of the interface that the VIP belongs on, or 0.
	u32 home;
	// Packets to the VIP are dropped all the same if they come in there.
	u32 drops_at_home;
};

struct {
	FIELD(type, MAP_HASH);
	FIELD(map_flags, NO_PREALLOC);
	FIELD(max_entries, 32768);
	struct address *key;
	struct transit *value;
} transit SEC(".maps");

struct settings {
	// 1 to 62: tells this fence's marks on packets from those of another on the same machine.
	u32 tag;
	// The daemon has stopped cleanly, and another program may take its VIPs.
	u32 is_stopped;
};

struct {
	FIELD(type, MAP_ARRAY);
	FIELD(max_entries, 1);
	u32 *key;
	struct settings *value;
} settings SEC(".maps");

// For diagnosis only: no verdict depends on it.
struct mark_watch {
	// The last packet that came in from a closed VIP, and when.
	u64 fingerprint;
	u64 marked_at;
	// When such a packet last reached egress without its mark, and where it had come in.
	u64 erased_at;
	u64 erased_on;
};

struct {
	FIELD(type, MAP_PERCPU_ARRAY);
	FIELD(max_entries, 1);
	u32 *key;
	struct mark_watch *value;
} mark_watch SEC(".maps");

// By direction + family.
struct {
	FIELD(type, MAP_PERCPU_ARRAY);
	FIELD(max_entries, 8);
	u32 *key;
	u64 *value;
} drops SEC(".maps");

enum direction { IN = 0, OUT = 4 };
enum family { ARP = 0, IPV4 = 1, IPV6 = 2, ND = 3 };
