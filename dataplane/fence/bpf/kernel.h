// SPDX-License-Identifier: Apache-2.0
//
// What the fence uses of the kernel's ABI (linux/bpf.h). No system header is included, so the
// object depends on the compiler alone.

typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned int u32;
typedef unsigned long long u64;

#define SEC(name) __attribute__((section(name), used))
#define ALWAYS_INLINE inline __attribute__((always_inline))
#define FIELD(name, value) int(*name)[value]

#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
#define BE16(value) ((u16)(((value) & 0xff) << 8 | (value) >> 8))
#define BE32(value) __builtin_bswap32(value)
#else
#define BE16(value) ((u16)(value))
#define BE32(value) ((u32)(value))
#endif

// The head of the structure; it only ever grows at its end.
struct __sk_buff {
	u32 len;
	u32 pkt_type;
	u32 mark;
	u32 queue_mapping;
	u32 protocol;
	u32 vlan_present;
	u32 vlan_tci;
	u32 vlan_proto;
	u32 priority;
	u32 ingress_ifindex;
	u32 ifindex;
	u32 tc_index;
	u32 cb[5];
	u32 hash;
	u32 tc_classid;
	u32 data;
	u32 data_end;
};

// Numbered as in __BPF_FUNC_MAPPER. None of them asks for a GPL program.
static void *(*const map_lookup)(void *map, const void *key) = (void *)1;
static long (*const map_delete)(void *map, const void *key) = (void *)3;
static long (*const skb_load)(const void *skb, u32 offset, void *to, u32 len) = (void *)26;
static long (*const skb_pull)(void *skb, u32 len) = (void *)39;
static long (*const skb_load_relative)(const void *skb, u32 offset, void *to, u32 len,
				       u32 start) = (void *)68;
static u64 (*const boot_ns)(void) = (void *)125;

enum { MAP_HASH = 1, MAP_ARRAY = 2, MAP_PERCPU_ARRAY = 6 };
enum { NO_PREALLOC = 1 };
enum { ACT_NEXT = -1, ACT_DROP = 2 };
enum { PACKET_OTHERHOST = 3 };
enum { START_NET = 1 };
