// SPDX-License-Identifier: Apache-2.0
//
// The gate in the kernel: this machine uses a VIP only before the VIP's deadline.
//
// What belongs to a VIP, and so is dropped while it is closed:
//
//             in                                   out
//   ARP       anything that asks for it or is      anything that claims it (sender), gratuitous
//             sent to it (target)                  announcements too
//   IPv4      to it                                from it
//   IPv6      to it; neighbour solicitations       from it; neighbour advertisements of it
//             of it
//
// What the holder sends may come in, and packets to it may go out: a director that does not hold a
// VIP is a client of it like any other. Traffic between the holder and other machines may pass
// through, as long as the VIP in it is not translated (rules.h).
//
// This file finds the addresses in a frame. Plain IP on Ethernet is read in place; all else is read
// through helpers. A frame that ends inside a header that the fence needs is dropped.

#include "kernel.h"
#include "maps.h"
#include "rules.h"

// Whether frames begin with an Ethernet header, or (tunnels, PPP, InfiniBand) with what only the
// device knows; the network header is then found by the kernel's own mark.
enum link { ETHER, RAW };

enum { MAX_TAGS = 4, MAX_EXTENSIONS = 8, MAX_LINK_HEADER = 128 };
enum { ICMPV6 = 58, SOLICITATION = 135, ADVERTISEMENT = 136, OVERRIDE_FLAG = 0x20 };

// A frame, and what is the same for all its headers.
struct frame {
	struct __sk_buff *skb;
	const struct prefilter *filter;
	enum link link;
	enum direction direction;
};

static ALWAYS_INLINE int load(struct frame frame, u32 at, void *to, u32 len)
{
	if (frame.link == ETHER)
		return skb_load(frame.skb, at, to, len) == 0;
	if (skb_load_relative(frame.skb, at, to, len, START_NET) == 0)
		return 1;
	// That helper reads only the linear part.
	u32 wanted = MAX_LINK_HEADER + at + len, whole = frame.skb->len;
	skb_pull(frame.skb, wanted < whole ? wanted : whole);
	return skb_load_relative(frame.skb, at, to, len, START_NET) == 0;
}

static ALWAYS_INLINE struct address mapped(u32 ipv4)
{
	return (struct address){ { 0, 0, BE32(0xffff), ipv4 } };
}

// RFC 826. Addresses of hardware may have any length; those of the protocol are IPv4's.
static ALWAYS_INLINE int arp(struct frame frame, u32 at)
{
	struct {
		u16 hardware, protocol;
		u8 hardware_len, protocol_len;
		u16 operation;
	} head = {};
	if (!load(frame, at, &head, sizeof(head)))
		return drop(frame.direction, ARP);
	if (head.protocol != BE16(0x0800) || head.protocol_len != 4)
		return ACT_NEXT;
	u32 sender_at = at + 8 + head.hardware_len, target_at = sender_at + 4 + head.hardware_len;
	struct address sender = mapped(0), target = mapped(0);
	if (!load(frame, sender_at, &sender.word[3], 4) || !load(frame, target_at, &target.word[3], 4))
		return drop(frame.direction, ARP);
	int is_gratuitous = sender.word[3] == target.word[3];

	if (frame.direction == OUT) {
		enum claim claim = head.operation == BE16(2) && !is_gratuitous ? ARP_REPLY : ANNOUNCEMENT;
		return may_send_as(frame.skb, frame.filter, &sender, claim) ? ACT_NEXT : drop(OUT, ARP);
	}
	note_sender(frame.skb, frame.filter, &sender);
	// An announcement is the holder's, and asks nothing.
	if (is_gratuitous || may_ask_for(frame.skb, frame.filter, &target))
		return ACT_NEXT;
	return drop(IN, ARP);
}

// Every fragment carries both addresses.
static ALWAYS_INLINE int ipv4(struct frame frame, u32 at)
{
	u32 both[2] = {};
	if (!load(frame, at + 12, both, sizeof(both)))
		return drop(frame.direction, IPV4);
	struct address source = mapped(both[0]), destination = mapped(both[1]);
	return judge_packet(frame.skb, frame.filter, frame.direction, IPV4, &source, &destination);
}

struct ipv6_header {
	u32 version_class_flow;
	u16 payload_len;
	u8 next, hop_limit;
	struct address source, destination;
};

static ALWAYS_INLINE int is_extension(u8 next)
{
	return next == 0 || next == 43 || next == 44 || next == 51 || next == 60;
}

enum { NOT_FOUND = 0, CUT_SHORT = -1 };

// Where the ICMPv6 header is, given the first header after IPv6's own.
static ALWAYS_INLINE int find_icmpv6(struct frame frame, u8 next, u32 at)
{
	for (int i = 0; i < MAX_EXTENSIONS; i++) {
		u8 head[4] = {};
		if (next == ICMPV6)
			return at;
		if (!is_extension(next))
			return NOT_FOUND;
		if (!load(frame, at, head, sizeof(head)))
			return CUT_SHORT;
		if (next == 44) {
			// Only the first fragment has what follows.
			if (head[2] || head[3] & 0xf8)
				return NOT_FOUND;
			at += 8;
		} else if (next == 51) {
			at += ((u32)head[1] + 2) * 4;
		} else {
			at += ((u32)head[1] + 1) * 8;
		}
		next = head[0];
	}
	return NOT_FOUND;
}

// RFC 4861, 4.3 and 4.4. Whether the ICMPv6 message at `at` may pass, as far as its target goes.
static ALWAYS_INLINE int may_discover(struct frame frame, const struct address *source, u32 at)
{
	struct {
		u8 type, code, checksum[2], flags, reserved[3];
		struct address target;
	} message = {};
	if (!load(frame, at, &message.type, 1))
		return 0;
	if (message.type != ADVERTISEMENT && (message.type != SOLICITATION || frame.direction == OUT))
		return 1;
	if (!load(frame, at, &message, sizeof(message)))
		return 0;
	if (frame.direction == OUT) {
		// A proxy neither overrides nor sends from the target.
		int is_owner = message.flags & OVERRIDE_FLAG || is_equal(source, &message.target);
		enum claim claim = is_owner ? ANNOUNCEMENT : NO_CLAIM;
		return may_send_as(frame.skb, frame.filter, &message.target, claim);
	}
	if (message.type == SOLICITATION)
		return may_ask_for(frame.skb, frame.filter, &message.target);
	note_sender(frame.skb, frame.filter, &message.target);
	return 1;
}

static ALWAYS_INLINE int ipv6(struct frame frame, u32 at)
{
	struct ipv6_header ip = {};
	if (!load(frame, at, &ip, sizeof(ip)))
		return drop(frame.direction, IPV6);
	int icmp_at = find_icmpv6(frame, ip.next, at + sizeof(ip));
	if (icmp_at == CUT_SHORT)
		return drop(frame.direction, IPV6);
	// First, because an advertisement may free the VIP that it is sent from.
	if (icmp_at != NOT_FOUND && !may_discover(frame, &ip.source, icmp_at))
		return drop(frame.direction, ND);
	return judge_packet(frame.skb, frame.filter, frame.direction, IPV6, &ip.source, &ip.destination);
}

static ALWAYS_INLINE int is_vlan(u16 type)
{
	return type == BE16(0x8100) || type == BE16(0x88a8);
}

static ALWAYS_INLINE int any_frame(struct frame frame)
{
	u16 type = (u16)frame.skb->protocol;
	u32 at = 0;
	if (frame.link == ETHER) {
		if (!load(frame, 12, &type, 2))
			return ACT_DROP;
		at = 14;
		// The outer tag is in the skb where the device or the kernel took it off; others, and
		// those that a raw socket wrote, are in the frame.
		for (int i = 0; is_vlan(type); i++, at += 4)
			if (i == MAX_TAGS || !load(frame, at + 2, &type, 2))
				return ACT_DROP;
	}
	if (type == BE16(0x0800))
		return ipv4(frame, at);
	if (type == BE16(0x86dd))
		return ipv6(frame, at);
	if (type == BE16(0x0806))
		return arp(frame, at);
	return ACT_NEXT;
}

// Nearly all traffic: untagged IP, with its header in the linear part, that is no neighbour
// discovery.
static ALWAYS_INLINE int ethernet_frame(struct frame frame)
{
	const u8 *data = (void *)(long)frame.skb->data, *end = (void *)(long)frame.skb->data_end;
	if (data + 14 + 20 > end)
		return any_frame(frame);
	u16 type = *(const u16 *)(data + 12);
	struct address source, destination;
	if (type == BE16(0x0800)) {
		source = mapped(*(const u32 *)(data + 14 + 12));
		destination = mapped(*(const u32 *)(data + 14 + 16));
		return judge_packet(frame.skb, frame.filter, frame.direction, IPV4, &source, &destination);
	}
	const struct ipv6_header *ip = (const void *)(data + 14);
	if (type != BE16(0x86dd) || (const u8 *)(ip + 1) > end || ip->next == ICMPV6 ||
	    is_extension(ip->next))
		return any_frame(frame);
	source = ip->source;
	destination = ip->destination;
	return judge_packet(frame.skb, frame.filter, frame.direction, IPV6, &source, &destination);
}

static ALWAYS_INLINE int gate(struct __sk_buff *skb, enum link link, enum direction direction)
{
	struct frame frame = { skb, only_entry(&prefilter), link, direction };
	// An array always has its entries, but the verifier asks.
	if (!frame.filter)
		return ACT_DROP;
	int verdict = link == ETHER ? ethernet_frame(frame) : any_frame(frame);
	// If a later tcx program accepts the packet, the kernel overwrites the marks with this field.
	skb->tc_classid = skb->tc_index;
	return verdict;
}

SEC("classifier") int fence_in_ether(struct __sk_buff *skb) { return gate(skb, ETHER, IN); }
SEC("classifier") int fence_out_ether(struct __sk_buff *skb) { return gate(skb, ETHER, OUT); }
SEC("classifier") int fence_in_raw(struct __sk_buff *skb) { return gate(skb, RAW, IN); }
SEC("classifier") int fence_out_raw(struct __sk_buff *skb) { return gate(skb, RAW, OUT); }

// Keeps a place behind the fence for another program: see src/attach.rs.
SEC("classifier") int fence_spacer(void) { return ACT_NEXT; }

char terms[] SEC("license") = "Apache-2.0";
