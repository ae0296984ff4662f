# A boot sector that counts like `ticker`, and writes number N to sector 1 + N mod 2048 before it
# prints it. Every printed number must therefore be on the disk.
#
#   as --32 -o tally.o tally.S
#   ld -m elf_i386 -Ttext 0x7c00 --oformat binary -o tally.bin tally.o

        .code16
        .globl _start
        .equ    buffer, 0x8000
_start:
        cli
        xorw    %ax, %ax
        movw    %ax, %ds
        movw    %ax, %es
        movw    %ax, %ss
        movw    $0x7c00, %sp
        cld
        sti
        movb    %dl, drive
        xorl    %ebx, %ebx
count:
        movl    %ebx, buffer
        movl    %ebx, %eax
        andl    $2047, %eax
        incl    %eax
        movl    %eax, sector
        movw    $packet, %si
        movb    drive, %dl
        movw    $0x4300, %ax
        int     $0x13
        jc      broken
        movw    $word, %si
        call    print
        movl    %ebx, %eax
        movw    $end, %di
digit:
        xorl    %edx, %edx
        movl    $10, %ecx
        divl    %ecx
        addb    $'0', %dl
        decw    %di
        movb    %dl, (%di)
        testl   %eax, %eax
        jnz     digit
        movw    %di, %si
        call    print
        incl    %ebx
        # The BIOS timer tick count is at 0x46c.
        movw    0x46c, %ax
wait:
        hlt
        cmpw    0x46c, %ax
        je      wait
        jmp     count

broken:
        movw    $sorry, %si
        call    print
        hlt
        jmp     broken

# Prints the NUL-terminated string at %si.
print:
        lodsb
        testb   %al, %al
        jz      done
        movb    %al, %cl
        movw    $0x3fd, %dx
busy:
        inb     %dx, %al
        testb   $0x20, %al
        jz      busy
        movw    $0x3f8, %dx
        movb    %cl, %al
        outb    %al, %dx
        jmp     print
done:
        ret

drive:  .byte   0
# The packet for the BIOS extended write: size, sector count, buffer, start sector.
packet: .byte   16, 0
        .word   1, buffer, 0
sector: .long   0, 0
word:   .asciz  "tick "
        .space  10
end:    .asciz  ":\r\n"
sorry:  .asciz  "the disk is broken\r\n"

        .org    510
        .word   0xaa55
