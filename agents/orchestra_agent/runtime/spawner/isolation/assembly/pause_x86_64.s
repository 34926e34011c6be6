/* The source of `_X86_64` in pause.py, which describes the program. */
.intel_syntax noprefix
    /* chdir */
    lea rdi,[rip+empty_folder]
    push 80
    pop rax
    syscall
    /* chroot */
    lea rdi,[rip+here]
    mov eax,161
    syscall
    /* capset */
    lea rdi,[rip+capability_header]
    lea rsi,[rip+no_capabilities]
    push 126
    pop rax
    syscall
    /* prctl(PR_SET_NO_NEW_PRIVS, 1) */
    push 38
    pop rdi
    push 1
    pop rsi
    xor edx,edx
    xor r10d,r10d
    xor r8d,r8d
    mov eax,157
    syscall
    /* prctl(PR_SET_DUMPABLE, 0) */
    push 4
    pop rdi
    xor esi,esi
    mov eax,157
    syscall
    /* prctl(PR_SET_PDEATHSIG, SIGKILL) */
    push 1
    pop rdi
    push 9
    pop rsi
    mov eax,157
    syscall
    /* rt_sigaction(SIGCHLD) */
    push 17
    pop rdi
    lea rsi,[rip+ignore]
    xor edx,edx
    push 8
    pop r10
    push 13
    pop rax
    syscall
1:  /* pause */
    push 34
    pop rax
    syscall
    jmp 1b
    .balign 8
ignore:  /* A struct sigaction with the handler SIG_IGN. */
    .long 1, 0
no_capabilities:  /* The rest of that struct is also three empty sets of capabilities. */
    .zero 24
capability_header:  /* _LINUX_CAPABILITY_VERSION_3, and this process. */
    .long 0x20080522, 0
empty_folder:
    .asciz "/proc/self/fdinfo"
here:
    .asciz "."
