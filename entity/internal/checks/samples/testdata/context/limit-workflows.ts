export declare const reports: { build(job: { tenant: string }): Promise<string> };
