# A boot sector that keeps a journal on its boot disk. Up to 18 times a second it finds the end of
# the journal, including entries of other boots, and appends one sector: a marker, the ID of this
# boot, and the number of entries that this boot has written before.
#
#   as --32 -o scribe.o scribe.S
#   ld -m elf_i386 -Ttext 0x7c00 --oformat binary -o scribe.bin scribe.o

        .set    MARK, 0x6c6e726a
        .set    entry, 0x7e00

        .code16
        .globl _start
_start:
        cli
        xorw    %ax, %ax
        movw    %ax, %ds
        movw    %ax, %es
        movw    %ax, %ss
        movw    $0x7c00, %sp
        sti
        movb    %dl, drive
        # The cycle count serves as a unique boot ID.
        rdtsc
        movl    %eax, boot
find_end:
        movb    $0x42, %ah
        call    transfer
        cmpl    $MARK, entry
        jne     write
        incl    sector
        jmp     find_end
write:
        movl    $MARK, entry
        movl    boot, %eax
        movl    %eax, entry + 4
        movl    count, %eax
        movl    %eax, entry + 8
        movb    $0x43, %ah
        call    transfer
        incl    count
        # The BIOS timer tick count is at 0x46c.
        movw    0x46c, %ax
wait:
        hlt
        cmpw    0x46c, %ax
        je      wait
        jmp     find_end

# Reads or writes one sector, as selected by %ah, and retries until it succeeds.
transfer:
        xorb    %al, %al
        pushw   %ax
        movw    $1, sectors
        movb    drive, %dl
        movw    $packet, %si
        int     $0x13
        popw    %ax
        jc      transfer
        ret

drive:  .byte   0
boot:   .long   0
count:  .long   0

# The packet of INT 13h, functions 42h and 43h (Phoenix, Enhanced Disk Drive Specification).
packet: .byte   16, 0
sectors:
        .word   1
        .word   entry, 0
sector: .long   1, 0

        .org    510
        .word   0xaa55
