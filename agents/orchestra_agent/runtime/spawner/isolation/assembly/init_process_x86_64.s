/* The source of `_X86_64` in init_process.py, which describes the program. */
.intel_syntax noprefix
    mov rsi,[rsp+16]
    xor ebx,ebx
1:  /* Parse argv[1], the program's PID. */
    movzx eax,byte ptr [rsi]
    inc rsi
    sub eax,48
    jb 2f
    imul ebx,ebx,10
    add ebx,eax
    jmp 1b
2:  /* Put a signal set with all signals on the stack, and room for a wait status. */
    push -1
    push -1
3:  /* Wait for a signal, and forward it unless it is SIGCHLD. */
    mov rdi,rsp
    xor esi,esi
    xor edx,edx
    push 8
    pop r10
    mov eax,128
    syscall
    test eax,eax
    js 4f
    cmp eax,17
    je 4f
    mov edi,ebx
    mov esi,eax
    push 62
    pop rax
    syscall
4:  /* Reap children. If the program is among them, compute its exit code. */
    push -1
    pop rdi
    lea rsi,[rsp+8]
    push 1
    pop rdx
    xor r10d,r10d
    push 61
    pop rax
    syscall
    test eax,eax
    jle 3b
    cmp eax,ebx
    jne 4b
    movzx edi,byte ptr [rsp+9]
    mov eax,[rsp+8]
    and eax,127
    jz 5f
    lea edi,[rax+128]
5:  /* Exit. */
    push 60
    pop rax
    syscall
