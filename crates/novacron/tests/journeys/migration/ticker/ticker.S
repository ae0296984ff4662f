# A boot sector that prints "tick 0:", "tick 1:" and so on to the serial port, up to 18 times a
# second. The counter is only in memory, so a gap or a reset shows that state was lost.
#
#   as --32 -o ticker.o ticker.S
#   ld -m elf_i386 -Ttext 0x7c00 --oformat binary -o ticker.bin ticker.o

        .code16
        .globl _start
_start:
        cli
        xorw    %ax, %ax
        movw    %ax, %ds
        movw    %ax, %ss
        movw    $0x7c00, %sp
        cld
        sti
        xorl    %ebx, %ebx
count:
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

word:   .asciz  "tick "
        .space  10
end:    .asciz  ":\r\n"

        .org    510
        .word   0xaa55
