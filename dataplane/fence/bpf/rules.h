// SPDX-License-Identifier: Apache-2.0
//
// Which addresses may come in and go out. Nothing here reads a frame.
//
// At egress, a packet that this machine merely forwards looks like a packet that it has translated.
// So ingress marks packets that already have a closed VIP as an address, and egress compares. The
// marks are in `tc_index`, which survives routing, bridging and NAT, and which no firewall uses:
//
//   | 15: MARKED | 14 to 11: hash of the source | 10 to 5: the fence's tag | 4 to 0: left alone |
//
// Cilium keeps flags in the five low bits.

enum {
	MARKED = 0x8000,
	SOURCE_SHIFT = 11,
	SOURCE_MARK = 0xf << SOURCE_SHIFT,
	DESTINATION_SHIFT = 5,
	DESTINATION_MARK = 0x3f << DESTINATION_SHIFT,
	FOREIGN_FLAGS = 0x1f,
};

static ALWAYS_INLINE void *only_entry(void *array)
{
	u32 first = 0;
	return map_lookup(array, &first);
}

static ALWAYS_INLINE int is_equal(const struct address *left, const struct address *right)
{
	return !((left->word[0] ^ right->word[0]) | (left->word[1] ^ right->word[1]) |
		 (left->word[2] ^ right->word[2]) | (left->word[3] ^ right->word[3]));
}

// Leaves out the word of the zone. src/index.rs computes this and the hash below too.
static ALWAYS_INLINE u32 short_key(const struct address *address)
{
	return address->word[0] ^ address->word[2] ^ address->word[3];
}

static ALWAYS_INLINE int may_be_vip(const struct prefilter *filter, const struct address *address)
{
	u32 hash = short_key(address) * 0x9e3779b1 >> 16;
	return filter->bits[hash >> 3] >> (hash & 7) & 1;
}

// A frame with the tag of a VLAN is not for this link: the VLAN's own interface has its turn with
// it. Tag 0 only gives a priority.
static ALWAYS_INLINE int is_tagged(const struct __sk_buff *skb)
{
	return skb->vlan_present && (skb->vlan_tci & 0xfff);
}

// The slot of a VIP, or 0 for another address. Makes `address` its key in the maps.
static ALWAYS_INLINE u32 *slot_of(const struct __sk_buff *skb, struct address *address)
{
	// fe80::/64
	if (address->word[0] == BE32(0xfe800000) && !address->word[1]) {
		u32 index = skb->ifindex;
		u32 *zone = map_lookup(&zones, &index);
		if (!zone || is_tagged(skb))
			return 0;
		address->word[1] = *zone;
	}
	u32 key = short_key(address);
	struct vip *vip = map_lookup(&short_keys, &key);
	return vip && is_equal(&vip->address, address) ? &vip->slot : map_lookup(&vips, address);
}

static ALWAYS_INLINE int is_closed(const struct __sk_buff *skb, const struct prefilter *filter,
				   struct address *address)
{
	if (!may_be_vip(filter, address))
		return 0;
	u32 *slot = slot_of(skb, address);
	if (!slot)
		return 0;
	u64 *deadline = map_lookup(&deadlines, slot);
	// No deadline: never opened, or closed by hand.
	return !deadline || boot_ns() >= *deadline;
}

static ALWAYS_INLINE int drop(enum direction direction, enum family family)
{
	u32 key = direction + family;
	u64 *count = map_lookup(&drops, &key);
	if (count)
		*count += 1;
	return ACT_DROP;
}

static ALWAYS_INLINE void set_mark(struct __sk_buff *skb, u32 field, u32 value)
{
	u32 before = skb->tc_index;
	skb->tc_index = (before & (before & MARKED ? ~field : FOREIGN_FLAGS)) | MARKED | value;
}

static ALWAYS_INLINE int has_mark(const struct __sk_buff *skb, u32 field, u32 value)
{
	return (skb->tc_index & (MARKED | field)) == (MARKED | value);
}

// 1 to 14, and different for neighbouring addresses.
static ALWAYS_INLINE u32 source_mark(const struct address *vip)
{
	return (BE32(vip->word[3]) % 14 + 1) << SOURCE_SHIFT;
}

// Forwarding a packet takes no longer than this.
enum { FORWARDING_NS = 1000000 };

// What neither routing nor translation changes in a packet from `vip`.
static ALWAYS_INLINE u64 fingerprint(const struct __sk_buff *skb, const struct address *vip)
{
	u32 tail = 0;
	skb_load(skb, skb->len - sizeof(tail), &tail, sizeof(tail));
	return (u64)(tail ^ short_key(vip)) << 32 | (skb->ingress_ifindex << 16 ^ skb->len);
}

// A packet from `vip` is dropped at egress. If it has just come in so, its mark was erased.
static ALWAYS_INLINE void note_erasure(const struct __sk_buff *skb, const struct address *vip)
{
	struct mark_watch *watch = only_entry(&mark_watch);
	if (!watch || watch->fingerprint != fingerprint(skb, vip) ||
	    boot_ns() - watch->marked_at > FORWARDING_NS)
		return;
	watch->erased_on = skb->ingress_ifindex;
	watch->erased_at = watch->marked_at;
}

// A frame comes in whose sender is `address`: if that is a closed VIP, its holder sent the frame.
static ALWAYS_INLINE void note_sender(struct __sk_buff *skb, const struct prefilter *filter,
				      struct address *address)
{
	if (!is_closed(skb, filter, address))
		return;
	set_mark(skb, SOURCE_MARK, source_mark(address));
	struct mark_watch *watch = only_entry(&mark_watch);
	if (watch) {
		watch->fingerprint = fingerprint(skb, address);
		watch->marked_at = boot_ns();
	}
}

// Whether an ARP request or a neighbour solicitation for `address` may come in.
static ALWAYS_INLINE int may_ask_for(const struct __sk_buff *skb, const struct prefilter *filter,
				     struct address *address)
{
	return !is_closed(skb, filter, address) || map_lookup(&transit, address);
}

// Whether a packet to `address` may come in.
static ALWAYS_INLINE int may_come_to(struct __sk_buff *skb, const struct prefilter *filter,
				     struct address *address)
{
	if (!is_closed(skb, filter, address))
		return 1;
	struct settings *own = only_entry(&settings);
	struct transit *unbound = map_lookup(&transit, address);
	if (!own || !unbound)
		return 0;
	if (unbound->drops_at_home && unbound->home == skb->ifindex &&
	    skb->pkt_type != PACKET_OTHERHOST && !is_tagged(skb))
		return 0;
	set_mark(skb, DESTINATION_MARK, own->tag << DESTINATION_SHIFT);
	return 1;
}

// Whether a packet to `address` may go out: not if it came in for a closed VIP, and was translated.
static ALWAYS_INLINE int may_go_to(struct __sk_buff *skb, struct address *address)
{
	if (!(skb->tc_index & MARKED))
		return 1;
	struct settings *own = only_entry(&settings);
	if (!own || !has_mark(skb, DESTINATION_MARK, own->tag << DESTINATION_SHIFT))
		return 1;
	// Judged once: a tunnel below this device gives the packet another destination.
	set_mark(skb, DESTINATION_MARK, 0);
	return slot_of(skb, address) != 0;
}

// What an outgoing frame says of its sender's address.
enum claim { NO_CLAIM, ARP_REPLY, ANNOUNCEMENT };

// Whether the frame shows that a VIP was bound again after the daemon had unbound it and stopped.
static ALWAYS_INLINE int is_bound_again(const struct __sk_buff *skb, const struct address *vip,
					enum claim claim)
{
	// A bridged frame may have lost its mark.
	if (claim == NO_CLAIM || skb->ingress_ifindex)
		return 0;
	struct settings *own = only_entry(&settings);
	struct transit *unbound = map_lookup(&transit, vip);
	if (!own || !own->is_stopped || !unbound)
		return 0;
	// An ARP proxy replies too, but only on other links than the VIP's.
	return claim == ANNOUNCEMENT || unbound->home == skb->ifindex;
}

// Whether a frame may go out whose sender is `address`.
static ALWAYS_INLINE int may_send_as(const struct __sk_buff *skb, const struct prefilter *filter,
				     struct address *address, enum claim claim)
{
	if (!is_closed(skb, filter, address) || has_mark(skb, SOURCE_MARK, source_mark(address)))
		return 1;
	if (!is_bound_again(skb, address, claim)) {
		note_erasure(skb, address);
		return 0;
	}
	u32 key = short_key(address);
	map_delete(&short_keys, &key);
	map_delete(&vips, address);
	return 1;
}

static ALWAYS_INLINE int judge_packet(struct __sk_buff *skb, const struct prefilter *filter,
				      enum direction direction, enum family family,
				      struct address *source, struct address *destination)
{
	if (direction == IN) {
		note_sender(skb, filter, source);
		return may_come_to(skb, filter, destination) ? ACT_NEXT : drop(IN, family);
	}
	if (may_send_as(skb, filter, source, NO_CLAIM) && may_go_to(skb, destination))
		return ACT_NEXT;
	return drop(OUT, family);
}
